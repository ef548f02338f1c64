// The fourth screen: causes faults, beside the picture that shows their effects.
// It exists only if `bellwether up --lab` has started the members.

import { actionButton, group } from "../shared/action.js";
import { anyMember, isReached, member, roleOf } from "../shared/cluster.js";
import { el, reconcile, setAttribute, setText } from "../shared/dom.js";
import { ask } from "../shared/http.js";
import { makeChecker } from "./checker.js";
import { makeFaultButtons } from "./faults.js";
import { makeLessons } from "./lessons.js";
import { makeLinks } from "./links.js";
import { makeHeading } from "../cluster/screen.js";
import { healEverything } from "./repair.js";
import { makeScissors } from "./scissors.js";
import { makeSlowElection } from "./slow-election.js";

const POLL_INTERVAL_MS = 1000;
const STATES = { running: "running", paused: "paused", ended: "not running" };

export function makeLabScreen(section, ring, shared) {
  const heading = makeHeading();
  const lessons = makeLessons(ring);
  const links = makeLinks(lessons.interrupt);
  const checker = makeChecker(ring.showOtherCluster);
  const slowElection = makeSlowElection(ring);
  const [logPlace, eventsPlace] = [el("div"), el("div")];
  const cards = el("ul", { class: "rows lab-nodes" });
  const ringPlace = el("div", { class: "ring-place" });
  let nodes = [];
  /** Updates the buttons in the picture's menu, which can stay open while its member changes. */
  let drawMenu = () => {};
  ring.isCut = links.isCut;
  ring.delayOf = links.delayOf;
  makeScissors(
    ring.picture,
    // On the other screen, the picture has no scissors.
    () => (section.hidden ? [] : ring.lines()),
    (pairs) => links.cut(pairs, `Cut: ${pairs.map((pair) => pair.join(" and ")).join(", ")}.`),
  );

  const heal = async () => {
    const { hasRepaired } = await healEverything("Nothing was broken.");
    if (hasRepaired) lessons.interrupt();
  };

  section.append(
    heading.element,
    el(
      "div",
      { class: "columns" },
      el(
        "div",
        { class: "stack" },
        ringPlace,
        el(
          "div",
          { class: "title-row" },
          el("p", { class: "quiet" }, "Draw a line across links to cut them."),
          actionButton("Heal everything", heal, "primary"),
        ),
        slowElection.element,
        logPlace,
        eventsPlace,
      ),
      el(
        "div",
        { class: "stack" },
        lessons.element,
        checker.element,
        group("Members", "Kill the leader, and the others elect a new one. That needs a majority.", cards),
        links.element,
      ),
    ),
  );

  const refresh = async () => {
    // The picture on the first screen shows cut links and the second cluster, too.
    if (document.hidden || !ring.picture.checkVisibility()) return;
    // A paused member does not answer. The states of the others do not wait for its links.
    links.refresh();
    checker.refresh();
    const reply = await ask(anyMember(), "/v1/lab/nodes", { quiet: true });
    if (reply.ok) nodes = reply.json.nodes;
    draw();
    drawMenu();
  };

  const makeCard = ({ nodeId }) => {
    const faults = makeFaultButtons(nodeId, links.isolate, refresh);
    const card = el("li", {}, el("div", {}, el("b", {}, nodeId), " ", el("span")), faults.element);
    card.showFaults = faults.show;
    return card;
  };

  const draw = () =>
    reconcile(
      cards,
      nodes,
      ({ nodeId }) => nodeId,
      makeCard,
      (card, { nodeId, state }) => {
        const node = member(nodeId);
        const isHere = state === "running" && isReached(node);
        setText(card.firstElementChild.lastElementChild, isHere ? roleOf(node).split(" ")[0] : (STATES[state] ?? state));
        setAttribute(card, "class", state);
        card.showFaults(state);
      },
    );

  return {
    /** To be called when the lab has answered with its nodes. */
    begin(found) {
      nodes = found;
      ring.buttonsOf = (name) => {
        const faults = makeFaultButtons(name, links.isolate, refresh);
        drawMenu = () => faults.show(nodes.find(({ nodeId }) => nodeId === name)?.state);
        drawMenu();
        return faults.element;
      };
      setInterval(refresh, POLL_INTERVAL_MS);
      lessons.load();
    },
    open() {
      ringPlace.append(ring.element);
      logPlace.append(shared.log);
      eventsPlace.append(shared.events);
      lessons.load();
      refresh();
    },
    update() {
      for (const part of [heading, ring, slowElection, shared, links, lessons, checker]) part.update();
      draw();
    },
  };
}
