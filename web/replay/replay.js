// Plays a recording instead of live events: in real time, slowly, or event by event, forwards and backwards. So
// users can follow an election that took 20 milliseconds, message by message.
//
// A recording that is saved as a file contains the whole page: any browser plays it, without a cluster. It has
// the names and addresses of the members, but no keys and no values.

import { anyMember } from "../shared/cluster.js";
import { tell } from "../shared/dialog.js";
import { el, saveFile, setAttribute, setText } from "../shared/dom.js";
import { ask, routeTo, why } from "../shared/http.js";
import { recorded } from "./recorder.js";
import { Tape } from "./player.js";

/** The place for the events in the page that is saved. */
const PLACE = 'id="recording">';

const SPEEDS = [
  [1, "real time"],
  [0.1, "10 times slower"],
  [0.01, "100 times slower"],
];
/** The longest time between two frames that counts: a hidden page stands still. */
const MAX_FRAME_MS = 100;
/** A recording that is saved is in the same file as the page. */
const inside = document.getElementById("recording")?.textContent;

/** Whether this page was opened for a recording. */
export function isReplay() {
  return Boolean(inside) || (location.search === "?replay" && opener !== null);
}

/** That recording, or null. A new tab asks for it the page that opened the tab. */
export function findRecording() {
  if (inside || !isReplay()) return inside ?? null;
  return new Promise((resolve) => {
    addEventListener("message", ({ source, data }) => source === opener && resolve(data));
    opener.postMessage("recording", "*");
  });
}

/** Opens the last minute in a new tab. The member that served this page may have ended. */
export function watchAgain() {
  const text = recorded();
  const place = routeTo(anyMember()).base;
  const tab = open(`${place}/?replay`, "_blank");
  addEventListener("message", ({ source, origin }) => {
    if (source === tab && origin === new URL(place).origin) tab.postMessage(text, origin);
  });
}

export async function saveRecording() {
  const reply = await ask(anyMember(), "/ui/recording.html");
  if (!reply.ok) return tell(`Cannot save the recording: ${why(reply)}`, false);
  // An event must not end the element that it stands in.
  const lines = recorded().replaceAll("<", "\\u003c");
  const page = reply.text.replace(PLACE, () => PLACE + lines);
  saveFile(`bellwether-${new Date().toISOString().slice(0, 19).replaceAll(":", "")}.html`, new Blob([page]));
}

/** Plays the recording in this page. */
export function play(text) {
  const tape = new Tape(text);
  document.querySelector("header").after(makePlayer(tape));
}

function makePlayer(tape) {
  let speed = 0.1;
  let isPlaying = true;
  const toggle = el("button", { type: "button", class: "toggle", onclick: () => start(!isPlaying) });
  const start = (plays) => {
    if (plays && tape.time === tape.end) tape.goTo(0);
    isPlaying = plays;
    setText(toggle, plays ? "Pause" : "Play");
  };
  start(true);
  const goTo = (step) => {
    start(false);
    if (step >= 0 && step <= tape.steps.length) tape.goTo(step);
  };
  const choice = el(
    "select",
    { "aria-label": "Speed", onchange: () => (speed = Number(choice.value)) },
    SPEEDS.map(([factor, words]) => el("option", { value: factor, selected: factor === speed }, words)),
  );
  const slider = el("input", {
    type: "range",
    min: 0,
    max: tape.steps.length,
    value: 0,
    "aria-label": "Event",
    oninput: () => goTo(Number(slider.value)),
  });
  const moment = el("span", { class: "moment" });
  // Only lessons have texts.
  const said = el("p", { class: "said", hidden: !tape.isLesson });
  const detail = el("p");

  const draw = () => {
    slider.value = tape.step;
    setAttribute(slider, "aria-valuetext", tape.detail || tape.said);
    const seconds = (tape.time - tape.begin) / 1000;
    setText(moment, `event ${tape.step} of ${tape.steps.length}, ${seconds.toFixed(3)} s`);
    setText(said, tape.said);
    setText(detail, tape.detail);
  };
  let last = performance.now();
  const frame = (now) => {
    const passed = Math.min(now - last, MAX_FRAME_MS) * speed;
    last = now;
    if (isPlaying) tape.runTo(tape.time + passed);
    if (isPlaying && tape.time === tape.end) start(false);
    draw();
    requestAnimationFrame(frame);
  };
  requestAnimationFrame(frame);

  const buttons = [
    toggle,
    el("button", { type: "button", onclick: () => goTo(tape.step - 1) }, "Previous event"),
    el("button", { type: "button", onclick: () => goTo(tape.step + 1) }, "Next event"),
    choice,
  ];
  return el(
    "section",
    { class: "player", "aria-label": "Recording" },
    el("div", { class: "buttons" }, el("b", {}, "Recording"), buttons, slider, moment),
    el("div", { class: "narration", role: "status" }, said, detail),
  );
}
