// The Cluster screen, which shows Raft at work: the leader, what each member believes, the logs and the elections.

import { contactProblem, isLab, isOutOfSight, isReached, members } from "../shared/cluster.js";
import { isReplay } from "../replay/replay.js";
import { makeCharts } from "./charts.js";
import { el, setAttribute, setText, svg } from "../shared/dom.js";
import { makeElections } from "./elections.js";
import { makeFindings } from "./findings.js";
import { makeLog } from "./log.js";
import { CROWN } from "./ring.js";
import { makeStory } from "./story.js";
import { leadershipVerdict } from "./verdict.js";
import { makeViews } from "./views.js";

export function makeClusterScreen(section, ring, shared) {
  const heading = makeHeading();
  const findings = makeFindings();
  const views = makeViews();
  const charts = makeCharts();
  const elections = makeElections();
  const ringPlace = el("div", { class: "ring-place" });
  const [logPlace, eventsPlace] = [el("div"), el("div")];

  section.append(
    el("div", { class: "columns" }, heading.element, findings.element),
    el(
      "div",
      { class: "columns" },
      ringPlace,
      el("div", { class: "stack" }, panel("State of each member", views), panel("The last two minutes", charts)),
    ),
    logPlace,
    el("div", { class: "columns even" }, panel("Elections", elections), eventsPlace),
  );

  const parts = [heading, findings, ring, views, elections, shared];
  return {
    open() {
      ringPlace.append(ring.element);
      logPlace.append(shared.log);
      eventsPlace.append(shared.events);
    },
    update: () => parts.forEach((part) => part.update()),
  };
}

/** The panels of the Raft log and of the events. Like the picture, they move to the screen that is shown. */
export function makeSharedPanels() {
  const log = makeLog();
  const story = makeStory();
  const logPanel = panel(
    "The Raft log",
    log,
    "Each column is one index. The number is the term of the entry. ",
    el("span", { class: "sample committed term-0" }, "Filled"),
    ": committed, so no later leader can lose it. That is so when a majority has it and the leader of its own term has counted them, or when a later entry is committed. ",
    el("span", { class: "sample open term-0" }, "Outlined"),
    ": not committed, and may still be lost. ",
    el("s", {}, "Struck out"),
    ": overwritten by a new leader.",
  );
  return { log: logPanel, events: panel("Events", story), update: () => [log, story].forEach((part) => part.update()) };
}

/** The leader, in one line. */
export function makeHeading() {
  const title = el("span");
  const crown = svg("svg", { viewBox: "-20 -15 40 24", "aria-hidden": "true" }, svg("path", { d: CROWN }));
  const detail = el("p");
  const element = el("div", { class: "verdict" }, el("h1", {}, crown, title), detail);
  const update = () => {
    const verdict = describeLeader();
    setAttribute(element, "class", `verdict ${verdict.tone}`);
    setText(title, verdict.title);
    crown.classList.toggle("gone", verdict.leader === null);
    setText(detail, verdict.detail);
  };
  return { element, update };
}

/** Only the lab and recordings draw conclusions from the members' reports. Elsewhere, the diagnosis evaluates health. */
function describeLeader() {
  const problem = contactProblem();
  if (problem) return { ...problem, tone: "waiting", leader: null };

  const verdict = leadershipVerdict(members(), members().filter(isReached), members().filter(isOutOfSight));
  if (isLab() || isReplay()) return verdict;
  const leaderless = { title: "No leader is known", detail: "No member that this page hears names a leader." };
  return { ...verdict, ...(verdict.leader === null && leaderless), tone: "" };
}

function panel(title, part, ...explanation) {
  return el(
    "section",
    { class: "panel" },
    el("h2", {}, title),
    explanation.length > 0 && el("p", { class: "quiet" }, explanation),
    part.element,
  );
}
