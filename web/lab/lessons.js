// Lessons on the running cluster. Each step says what to look at, causes real faults, waits for the expected
// result, and may ask a question. `bellwether up` plays the steps; this page only shows them.

import { actionButton, group } from "../shared/action.js";
import { anyMember } from "../shared/cluster.js";
import { el, setText } from "../shared/dom.js";
import { homeName } from "../shared/feed.js";
import { ask, why } from "../shared/http.js";
import { makeLog } from "../cluster/log.js";
import { clearStruckOut } from "../cluster/log-memory.js";
import { makeOtherAddresses } from "./other-addresses.js";
import { isFinished, lessonUnderWay, noteFinished, noteUnderWay } from "./progress.js";
import { healEverything, repair, repairAtOnce } from "./repair.js";
import { makeSlowElection } from "./slow-election.js";
import { labelOf, playStep } from "./supervisor.js";
import { explained } from "../shared/words.js";

/** How often a step that waits asks for its label, whose names change with the leader. */
const LABEL_EVERY_MS = 500;

export function makeLessons(ring) {
  const place = el("div", { class: "lesson", tabindex: -1 });
  const element = group("Lessons", "Each lesson causes real faults in this cluster, and repairs them afterwards.", place);
  let lessons = [];
  /** What a step can `show`. The screen has these, too, but out of sight unless the window is tall. */
  const exhibits = { log: makeLog(), election: makeSlowElection(ring) };
  /** The open lesson: {isPlayed, update(), interrupt()}. */
  let open = null;

  const showAll = () => {
    const rows = lessons.map((lesson) =>
      el(
        "li",
        {},
        el(
          "div",
          {},
          el("b", {}, `${lesson.number}. ${lesson.title}`),
          isFinished(lesson) && el("span", { class: "finished" }, "✓ finished"),
          el("p", { class: "quiet" }, explained(lesson.about)),
        ),
        actionButton("Begin", () => begin(lesson)),
      ),
    );
    place.replaceChildren(el("ol", { class: "rows lessons" }, rows));
  };

  const leave = () => {
    open = null;
    noteUnderWay(null);
    clearStruckOut({ hold: false });
    healEverything();
    showAll();
    moveFocus(place);
  };

  const begin = async (lesson, note = "") => {
    const preparing = "Preparing the cluster… If the election policy must change, the nodes restart one at a time.";
    const restored = el("p", { class: "notice", role: "status" }, preparing);
    const steps = el("ol", { class: "steps", "aria-live": "polite" });
    const progress = el("progress", { max: lesson.step.length, value: 0, "aria-label": "Steps done" });
    const title = el("h3", {}, `Lesson ${lesson.number} of ${lessons.length}: ${lesson.title}`);
    const head = el("div", { class: "title-row" }, title, actionButton("All lessons", leave));
    place.replaceChildren(head, progress, restored, steps);
    head.scrollIntoView({ block: "nearest" });
    moveFocus(place);

    const next = lessons[lesson.number];
    const end = next
      ? actionButton(`Next lesson: ${next.title}`, () => begin(next), "primary")
      : actionButton("That was the last lesson. Back to the list", leave);
    const player = makePlayer(lesson, { steps, progress, exhibits, end, beginAgain: () => begin(lesson) });
    open = player;
    noteUnderWay(lesson);

    const { text } = await repair();
    setText(restored, `${note} ${text}`.trim());
    restored.hidden = !restored.textContent;
    // The user may have left the lesson meanwhile.
    if (open === player) player.begin();
  };

  const abandon = () => {
    if (!open?.isPlayed) return;
    open.isPlayed = false;
    repairAtOnce();
  };
  // A reload fires "pagehide" only when the new page arrives, which a member that was killed cannot send.
  // Phones often fire nothing else.
  for (const event of ["beforeunload", "pagehide"]) addEventListener(event, abandon);

  return {
    element,
    /** Fetches the lessons, unless they are known. A lesson that a reload has interrupted begins again. */
    async load() {
      if (lessons.length > 0) return;
      const reply = await ask(anyMember(), "/v1/lab/lessons", { quiet: true });
      // Two requests may have been on their way.
      if (!reply.ok || lessons.length > 0) return;
      lessons = reply.json.lessons.map((lesson, index) => ({ ...lesson, number: index + 1 }));
      const interrupted = lessons.find(({ name }) => name === lessonUnderWay());
      if (interrupted) begin(interrupted, "The page was reloaded, so the lesson begins again without its faults.");
      else showAll();
    },
    /** To be called when the user has ended faults, on which the next step may depend. */
    interrupt: () => open?.interrupt(),
    update() {
      open?.update();
      for (const exhibit of Object.values(exhibits)) if (exhibit.element.isConnected) exhibit.update();
    },
  };
}

/** Shows the steps of a lesson, one after the other. `end` is the button after the last one. */
function makePlayer(lesson, { steps, progress, exhibits, end, beginAgain }) {
  /** The step that was not played yet: its number, its button, a warning, and when to ask for its label again. */
  let waiting = null;
  let isOver = false;
  const again = actionButton("Begin the lesson again", beginAgain);

  /** Replaces the roles in the label, such as "the leader", with the members that the step would affect now. */
  const updateLabel = async () => {
    const asked = waiting;
    if (!asked || performance.now() < asked.askAt) return;
    // One request at a time: with a paused member, the answer takes a second.
    asked.askAt = Infinity;
    const reply = await labelOf(`${lesson.name}/${asked.number}`);
    asked.askAt = performance.now() + LABEL_EVERY_MS;
    if (!reply.ok || waiting !== asked) return;
    setText(asked.button, reply.json.label);
    const wasHidden = asked.addresses.hidden;
    asked.addresses.hidden = !endsHome(reply.json.label);
    if (wasHidden && document.activeElement === asked.button) asked.addresses.scrollIntoView({ block: "nearest" });
  };

  const conclude = (text, button) => {
    isOver = true;
    waiting = null;
    steps.append(el("li", {}, el("p", {}, text), button));
    steps.lastElementChild.scrollIntoView({ block: "nearest" });
    moveFocus(button);
  };

  const interrupt = () => {
    if (!player.isPlayed || isOver) return;
    steps.querySelector("button.primary")?.remove();
    again.classList.add("primary");
    conclude("You have ended the faults of this lesson, so its remaining steps would not show what they describe.", again);
  };

  const show = (index) => {
    // The user has left or interrupted the lesson meanwhile.
    if (!steps.isConnected || isOver) return;
    progress.value = index;
    const step = lesson.step[index];
    if (!step) {
      noteFinished(lesson);
      return conclude([el("b", {}, "End of the lesson. "), explained(lesson.takeaway)].flat(), end);
    }
    // A step that does nothing only says what is so. It is checked before it is shown.
    const isStatement = step.do.length === 0;
    const said = el("p", { hidden: isStatement }, explained(step.say));
    const trace = el("ul", { class: "trace" });
    const label = isStatement ? "Check again" : lesson.labels[index];
    const button = actionButton(label, () => play(), "primary");
    const addresses = Object.assign(makeOtherAddresses(), { hidden: true });
    const count = el("small", {}, `Step ${index + 1} of ${lesson.step.length}`);
    const item = el("li", {}, count, said, button, addresses, trace);
    steps.append(item);
    item.scrollIntoView({ block: "nearest" });
    moveFocus(button);
    const offer = () => {
      waiting = isStatement ? null : { number: index + 1, button, addresses, askAt: 0 };
      updateLabel();
    };
    offer();

    const play = async () => {
      player.isPlayed = true;
      waiting = null;
      button.disabled = true;
      setText(button, "Waiting for the expected result…");
      again.remove();
      // They were about the step before.
      for (const exhibit of Object.values(exhibits)) exhibit.element.remove();
      clearStruckOut({ hold: step.show === "log" });
      const reply = await playStep(`${lesson.name}/${index + 1}`);
      if (!steps.isConnected || isOver) return;
      if (!reply.ok) {
        trace.replaceChildren(el("li", { class: "warning" }, why(reply)));
        // The user may have changed the cluster by hand, and then a second attempt fails, too.
        item.append(again);
        again.scrollIntoView({ block: "nearest" });
        button.disabled = false;
        setText(button, label);
        offer();
        return moveFocus(button);
      }
      button.remove();
      said.hidden = false;
      trace.replaceChildren(...reply.json.events.map(makeEvent));
      if (step.show) {
        item.append(exhibits[step.show].element);
        // It gets its height before the page scrolls.
        exhibits[step.show].update();
      }
      if (!step.ask) return show(index + 1);
      const question = makeQuestion(step.ask, () => show(index + 1));
      item.append(question);
      question.scrollIntoView({ block: "nearest" });
      moveFocus(question.querySelector(".buttons button"));
    };
    if (isStatement) play();
  };

  const player = {
    isPlayed: false,
    begin: () => show(0),
    update: updateLabel,
    interrupt,
  };
  return player;
}

/** Whether a step with this label takes down the member that serves the page. */
function endsHome(label) {
  return [...label.matchAll(/\b(?:kill|stop|pause|disk of) ([^\s,]+)/gi)].some(([, name]) => name === homeName());
}

/** Each request and its response are folded away below the sentence that explains them. */
function makeEvent({ text, exchange }) {
  return el("li", {}, exchange ? el("details", {}, el("summary", {}, text), el("code", {}, exchange)) : text);
}

function makeQuestion({ text, answers, right, because }, goOn) {
  const said = el("p", { role: "status" });
  const buttons = answers.map((answer, index) =>
    actionButton(answer, () => {
      const isRight = index + 1 === right;
      setText(said, `${isRight ? "Correct." : `Wrong. The answer is: ${answers[right - 1]}.`} ${because}`);
      buttons[right - 1].classList.add("right");
      for (const button of buttons) button.disabled = true;
      goOn();
    }),
  );
  return el("div", { class: "question" }, el("p", {}, explained(text)), el("div", { class: "buttons" }, buttons), said);
}

/** The focus goes on with the lesson, unless the user has gone elsewhere. */
function moveFocus(to) {
  const { activeElement } = document;
  const isFree = activeElement === document.body || activeElement.closest(".lesson");
  if (isFree) to.focus({ preventScroll: true });
}
