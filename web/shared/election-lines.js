// The lines of a member's story that tell of an election.

const DEEDS = [
  ["starts", /^Starting election for term (?<term>\d+)/],
  ["votes", /^Voted for (?<who>.+) in term (?<term>\d+)/],
  ["leads", /Became LEADER for term (?<term>\d+)/],
  ["follows", /^Following (?<who>.+) in term (?<term>\d+)/],
];

/** Returns {deed, term, who}, or null. `who` gets the vote, or is followed. */
export function readLine(line) {
  for (const [deed, pattern] of DEEDS) {
    const found = line.match(pattern)?.groups;
    if (found) return { deed, term: Number(found.term), who: found.who ?? null };
  }
  return null;
}
