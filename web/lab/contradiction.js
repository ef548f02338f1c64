// Tells a contradiction that the checker has found in one sentence, if it is a simple one.

/** `violation` is from the checker. Returns {sentence, matters}: `matters` has the operations of the sentence. */
export function tellContradiction({ why, operations }) {
  const last = operations.find(({ impossible }) => impossible);
  const overwriter = last && findOverwriter(operations, last);
  if (overwriter) {
    const { client, value } = last;
    const seen = value === null ? `client ${client} found no value` : `client ${client} still read ${value}`;
    const written = `Client ${overwriter.client} had written ${overwriter.value} and was told that it is done`;
    return { sentence: `${written}; later, ${seen}.`, matters: [overwriter, last] };
  }
  return { sentence: `${why[0].toUpperCase()}${why.slice(1)}.`, matters: operations };
}

/** The newest write that was done before the read `last` began, and that the read should have seen. */
function findOverwriter(operations, last) {
  if (last.action !== "get" || operations.some(({ action }) => action === "delete")) return null;
  const seen = operations.find((one) => isDone(one) && one.value === last.value);
  // A write that was still running could have come later than the others.
  if (last.value !== null && !seen) return null;
  const missed = (one) => isDone(one) && one !== seen && one.to < last.from && (!seen || seen.to < one.from);
  return operations.filter(missed).sort((a, b) => a.to - b.to).at(-1);
}

function isDone({ action, outcome }) {
  return action === "put" && outcome === "done";
}
