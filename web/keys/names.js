// Splits keys into folders, and shortens long names so that they stay distinguishable.
//
// An ellipsis at a fixed place hides the difference of names that differ there. So a name keeps its beginning, its
// end, and each place at which it first differs from another name in the list:
//
//   payments-servi…gion-eu-west-1…ction.json
//   payments-servi…gion-eu-north-…ction.json

/** A name of this length fits into one line of the list. */
const WHOLE = 40;
/** The characters that stay at both ends, and around a difference. With one difference, they add up to WHOLE. */
const [HEAD, BEFORE, AFTER, TAIL] = [14, 6, 8, 10];
/** An ellipsis saves nothing in a shorter gap. */
const MIN_GAP = 3;

/** The folder of a key or a prefix, with its slash. */
export function folderOf(prefix) {
  return prefix.slice(0, prefix.lastIndexOf("/") + 1);
}

/** Shortens the names of a sorted list. */
export function shorten(names) {
  const shared = names.slice(1).map((name, index) => sharedLength(names[index], name));
  return names.map((name, index) => (name.length <= WHOLE ? name : abridge(name, forks(shared, index))));
}

/** The length of the common prefix. */
export function sharedLength(a, b) {
  let length = 0;
  while (length < a.length && a[length] === b[length]) length++;
  return length;
}

/** The places at which one name first differs from each other name, in ascending order. */
function forks(shared, index) {
  const places = new Set();
  // Two sorted names share as much as the least similar neighbours between them.
  for (const side of [shared.slice(0, index).reverse(), shared.slice(index)]) {
    let least = Infinity;
    for (const length of side) places.add((least = Math.min(least, length)));
  }
  return [...places].sort((a, b) => a - b);
}

function abridge(name, places) {
  // The tail never reaches back over a difference, or names that differ only in length would look the same.
  const tail = Math.max(name.length - TAIL, places.at(-1) ?? 0);
  const kept = [[0, HEAD], ...places.map((place) => [place - BEFORE, place + AFTER]), [tail, name.length]];
  // A cut must not split a surrogate pair.
  const whole = (place) => (name.codePointAt(place - 1) > 0xffff ? place + 1 : place);

  let [text, done] = ["", 0];
  for (const [begin, end] of kept.map((range) => range.map(whole))) {
    text += begin - done >= MIN_GAP ? `…${name.slice(begin, end)}` : name.slice(done, end);
    done = Math.max(done, end);
  }
  return text;
}
