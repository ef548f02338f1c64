// Tells a contradiction that the checker has found in one sentence, if it is a simple one.
// The checker reports operations as text, such as "put 111 -> done, revision 20" or "get -> 92, revision 15".

/** `violation` is from the checker. Returns {sentence, matters}: `matters` has the operations of the sentence. */
export function tellContradiction({ why, operations }) {
  const last = operations.find(({ impossible }) => impossible);
  const overwriter = last && findOverwriter(operations, last);
  if (overwriter) {
    const { client } = last;
    const seen = valueOf(last) ? `client ${client} still read ${valueOf(last)}` : `client ${client} found no value`;
    const written = `Client ${overwriter.client} had written ${valueOf(overwriter)} and was told that it is done`;
    return { sentence: `${written}; later, ${seen}.`, matters: [overwriter, last] };
  }
  return { sentence: `${why[0].toUpperCase()}${why.slice(1)}.`, matters: operations };
}

/** The newest write that was done before the read `last` began, and that the read should have seen. */
function findOverwriter(operations, last) {
  if (!last.text.startsWith("get -> ") || operations.some(({ text }) => text.startsWith("delete"))) return null;
  const seen = operations.find((one) => isDone(one) && valueOf(one) === valueOf(last));
  // A write that was still running could have come later than the others.
  if (valueOf(last) && !seen) return null;
  const missed = (one) => isDone(one) && one !== seen && one.to < last.from && (!seen || seen.to < one.from);
  return operations.filter(missed).sort((a, b) => a.to - b.to).at(-1);
}

function isDone({ text }) {
  return /^put .* -> done/.test(text);
}

/** The value that an operation wrote or read. */
function valueOf({ text }) {
  return text.match(/^(?:put|get ->) (\d+)/)?.[1];
}
