// Lessons on the running cluster. Each step says what to look at, causes real faults, waits for the expected
// result, and may ask a question. `bellwether up` plays the steps; this page only shows them.

import { actionButton, base, group } from "./action.js";
import { describeActs, noteLeader } from "./deeds.js";
import { el, setText } from "./dom.js";
import { ask, why } from "./http.js";
import { healEverything, repair } from "./repair.js";
import { playStep } from "./steps.js";
import { explained } from "./words.js";

export function makeLessons() {
  const place = el("div", { class: "lesson", tabindex: -1 });
  const element = group("Lessons", "Each lesson causes real faults in this cluster, and repairs them afterwards.", place);
  let lessons = [];
  /** The open lesson: {isPlayed, update()}. */
  let open = null;

  const showAll = async () => {
    const reply = await ask(base(), "/v1/lab/lessons", { quiet: true });
    if (!reply.ok) return;
    lessons = reply.json.lessons;
    const rows = lessons.map((lesson) =>
      el(
        "li",
        {},
        el("div", {}, el("b", {}, lesson.title), el("p", { class: "quiet" }, explained(lesson.about))),
        actionButton("Begin", () => begin(lesson)),
      ),
    );
    place.replaceChildren(el("ol", { class: "rows lessons" }, rows));
  };

  const leave = async () => {
    if (open?.isPlayed) healEverything();
    open = null;
    await showAll();
    moveFocus(place);
  };

  const begin = async (lesson) => {
    const restored = el("p", { class: "notice", role: "status" }, "Preparing the cluster…");
    const steps = el("ol", { class: "steps", "aria-live": "polite" });
    const head = el("div", { class: "title-row" }, el("h3", {}, lesson.title), actionButton("All lessons", leave));
    place.replaceChildren(head, restored, steps);
    moveFocus(place);
    const next = lessons.slice(lessons.indexOf(lesson) + 1).find(({ fits }) => fits);
    const player = makePlayer(lesson, steps, next && actionButton(`Next lesson: ${next.title}`, () => begin(next)));
    open = player;
    const { text } = lesson.fits ? await repair() : { text: "" };
    restored.hidden = !text;
    setText(restored, text);
    // The user may have left the lesson meanwhile.
    if (open === player) player.begin();
  };

  return {
    element,
    open() {
      if (lessons.length === 0) showAll();
    },
    update() {
      open?.update();
    },
  };
}

/** Some lessons need another election policy than that of this cluster. */
function explainCluster({ flags }) {
  const command = `bellwether up --lab ${flags.join(" ")}`;
  return el(
    "li",
    {},
    el("p", {}, "This lesson needs another election policy. Stop this cluster, and run:"),
    el("code", {}, command),
  );
}

/** Shows the steps of a lesson, one after the other. `next` is the button at the end. */
function makePlayer(lesson, steps, next) {
  /** The step that was not played yet, and its button. */
  let waiting = null;

  const show = (index) => {
    const step = lesson.step[index];
    if (!step) {
      steps.append(el("li", {}, el("p", {}, "End of the lesson."), next));
      return moveFocus(next ?? steps.lastElementChild);
    }
    // A step that does nothing only says what is so. It is checked before it is shown.
    const isStatement = step.do.length === 0;
    const said = el("p", { hidden: isStatement }, explained(step.say));
    const trace = el("ul", { class: "trace" });
    const button = actionButton(labelOf(step), () => play(), "primary");
    const item = el("li", {}, said, button, trace);
    steps.append(item);
    item.scrollIntoView({ block: "nearest" });
    moveFocus(button);
    waiting = { step, button };

    const play = async () => {
      player.isPlayed = true;
      waiting = null;
      noteLeader(step.do);
      button.disabled = true;
      setText(button, "Waiting for the expected result…");
      const reply = await playStep(`${lesson.name}/${index + 1}`);
      if (!reply.ok) {
        trace.replaceChildren(el("li", { class: "warning" }, why(reply)));
        button.disabled = false;
        setText(button, labelOf(step));
        waiting = { step, button };
        return moveFocus(button);
      }
      button.remove();
      said.hidden = false;
      trace.replaceChildren(...reply.json.trace.map(makeEvent));
      if (!step.ask) return show(index + 1);
      const question = makeQuestion(step.ask, () => show(index + 1));
      item.append(question);
      moveFocus(question.querySelector(".buttons button"));
    };
    if (isStatement) play();
  };

  const player = {
    isPlayed: false,
    begin: () => (lesson.fits ? show(0) : steps.append(explainCluster(lesson))),
    /** The names in the label change with the leader. */
    update: () => waiting && setText(waiting.button, labelOf(waiting.step)),
  };
  return player;
}

/** The body of a reply is folded away: "GET /key/name at node-2: 200 {...}". */
function makeEvent(line) {
  const [, request, body] = line.match(/^(.+?: \d{3}) (\{.*)$/) ?? [];
  return el("li", {}, body ? el("details", {}, el("summary", {}, request), el("code", {}, body)) : line);
}

function labelOf(step) {
  return step.do.length > 0 ? describeActs(step.do) : "Check again";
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
