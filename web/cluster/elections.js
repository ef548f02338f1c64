// The last elections: the candidates of each term, the votes, and the reasons of refusals.
// They are put together from the votes that candidates receive and from the log lines of the members,
// which also tell of elections before this page was opened.

import { actionButton } from "../shared/action.js";
import { isReached, members, on } from "../shared/cluster.js";
import { clock, el, reconcile, setText } from "../shared/dom.js";
import { isReplay, saveRecording, watchAgain } from "../replay/replay.js";

const SHOWN = 5;

/** A pre-vote so soon after an election comes from a member that had not heard the result. */
const NEWS_TAKES_MS = 1000;

/**
 * By term. A campaign has the votes by voter: {isGranted, why, isTrial}. `isGranted` is null until the answer.
 * `began` is the time of the first vote, `tried` that of the last pre-vote.
 */
const elections = new Map();

function electionOf(term, ms, isTrial = false) {
  if (!elections.has(term)) {
    elections.set(term, { term, began: Infinity, tried: 0, campaigns: new Map(), winner: null });
  }
  const election = elections.get(term);
  if (isTrial) election.tried = Math.max(election.tried, ms);
  else election.began = Math.min(election.began, ms);
  return election;
}

function campaignOf(election, candidate) {
  if (!election.campaigns.has(candidate)) election.campaigns.set(candidate, new Map());
  return election.campaigns.get(candidate);
}

on("asked", (candidate, { ms, term, pre, to }) => {
  const votes = campaignOf(electionOf(term, ms, pre), candidate.name);
  const known = votes.get(to);
  if (!known || (known.isTrial && !pre)) votes.set(to, { isGranted: null, why: "no answer", isTrial: pre });
});

on("vote", (candidate, { ms, term, pre, from, granted, why }) => {
  const votes = campaignOf(electionOf(term, ms, pre), candidate.name);
  const known = votes.get(from);
  // A pre-vote never replaces a real vote.
  if (!known || known.isTrial || !pre) votes.set(from, { isGranted: granted, why, isTrial: pre });
});

function vote(election, candidate, voter) {
  campaignOf(election, candidate).set(voter, { isGranted: true, why: null, isTrial: false });
}

on("told", ({ name }, { ms, election: told }) => {
  // A leader that resumes its term was not elected again.
  if (!told || told.step === "resumed") return;
  const election = electionOf(told.term, ms);
  if (["started", "voted"].includes(told.step)) vote(election, told.candidate, name);
  else election.winner = told.candidate;
});

on("reset", () => elections.clear());

export function makeElections() {
  const rows = el("ol", { class: "elections" });
  const empty = el("p", { class: "quiet" }, "No elections since these members started.");
  const update = () => {
    // Members report only their own part. The leader of a term has won it.
    for (const { name, says } of members().filter(isReached)) {
      if (says.role === "leader" && elections.has(says.term)) elections.get(says.term).winner ??= name;
    }
    const last = [...elections.values()]
      .filter((election) => !isMoot(election))
      .sort((a, b) => b.term - a.term)
      .slice(0, SHOWN);
    empty.hidden = last.length > 0;
    reconcile(rows, last, ({ term }) => term, makeElection, updateElection);
  };
  const buttons = el(
    "div",
    { class: "buttons" },
    actionButton("Replay the last minute", watchAgain),
    actionButton("Save as a file", saveRecording),
  );
  return { element: el("div", { class: "stack" }, empty, rows, !isReplay() && buttons), update };
}

function makeElection({ term }) {
  return el(
    "li",
    {},
    el("span", { class: `term term-${term % 6}` }, `term ${term}`),
    el("div", {}, el("p", { class: "result" }, el("b"), el("time")), el("ul", { class: "campaigns" })),
  );
}

function updateElection(row, { began, tried, winner, campaigns }) {
  const [result, list] = row.lastElementChild.children;
  setText(result.firstElementChild, winner ? `${winner} won` : hasReal(campaigns) ? "No winner" : "Pre-vote only");
  setText(result.lastElementChild, clock(Number.isFinite(began) ? began : tried));
  reconcile(list, campaigns, ([candidate]) => candidate, makeCampaign, updateCampaign);
}

/** A pre-vote that fails does not begin a term. */
function hasReal(campaigns) {
  return [...campaigns.values()].some((votes) => [...votes.values()].some(({ isTrial }) => !isTrial));
}

/** A member asked for pre-votes before it heard the result of the last election. */
function isMoot({ term, tried, campaigns }) {
  const before = elections.get(term - 1);
  return !hasReal(campaigns) && before?.winner != null && tried < before.began + NEWS_TAKES_MS;
}

function makeCampaign() {
  return el("li", {}, el("span"), el("ul", { class: "votes" }));
}

function updateCampaign(item, [candidate, votes]) {
  const isTrial = [...votes.values()].every((given) => given.isTrial);
  setText(item.firstElementChild, isTrial ? `${candidate} asked for pre-votes:` : `${candidate} asked for votes:`);
  reconcile(
    item.lastElementChild,
    votes,
    ([voter]) => voter,
    () => el("li"),
    updateVote,
  );
}

function updateVote(item, [voter, { isGranted, why }]) {
  item.className = isGranted ? "yes" : isGranted === null ? "open" : "no";
  setText(item, isGranted ? `✓ ${voter}` : `${isGranted === null ? "–" : "✗"} ${voter}: ${why ?? "no"}`);
}
