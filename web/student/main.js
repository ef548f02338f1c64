// The page of `bellwether lab up`: the picture of a student's own cluster, and the buttons that break it.

import { actionButton, group } from "../shared/action.js";
import { tell } from "../shared/dialog.js";
import { el, reconcile, setAttribute, setText, visible } from "../shared/dom.js";
import { makeRing } from "../cluster/ring.js";
import { makeScissors } from "../lab/scissors.js";
import { feed } from "./feed.js";

const POLL_MS = 150;
const MAX_LINES = 200;
const DELAYS_MS = [0, 100, 500, 2000];
const STATES = { silent: "no answer", paused: "paused", killed: "not running", crashed: "crashed" };

let state = { nodes: [], links: [], messages: [] };
/** The last messages, without repetitions. */
let lines = [];
/** The last message on each link, in the form in which two are compared. */
const lastOnLink = new Map();
/** While the lists are paused, they keep their text, and the nodes run on. */
let isPaused = false;

const ring = makeRing();
const numberOf = (name) => state.nodes.findIndex((node) => node.name === name);
const linkOf = (from, to) => state.links.find((link) => link.from === numberOf(from) && link.to === numberOf(to));
ring.isCut = (from, to) => linkOf(from, to)?.cut ?? false;
ring.delayOf = (from, to) => linkOf(from, to)?.delayMs ?? 0;
ring.buttonsOf = (name) => makeButtons(numberOf(name));
makeScissors(ring.picture, ring.lines, (pairs) => {
  for (const [one, other] of pairs) [linkOf(one, other), linkOf(other, one)].forEach((link) => setLink(link, { cut: true }));
});

const title = el("h1");
const verdict = el("div", { class: "verdict" }, title);
const cards = el("ul", { class: "rows lab-nodes" });
const links = el("tbody");
const messages = el("pre", { class: "lines messages", tabindex: 0, "aria-label": "Messages" });
const replies = el("pre", { class: "lines", role: "status" });
const pause = actionButton("Pause the lists", () => {
  isPaused = !isPaused;
  setText(pause, isPaused ? "Continue the lists" : "Pause the lists");
});
const key = el("input", { value: "name", "aria-label": "Key" });
const value = el("input", { value: "Alice", "aria-label": "Value" });
const target = el("select", { "aria-label": "Node" });

const write = () => act({ action: "write", node: target.selectedIndex, key: key.value, value: value.value });
const read = () => act({ action: "read", key: key.value });
const client = [key, value, target, actionButton("Write", write), actionButton("Read at all nodes", read)];
const heal = actionButton("Heal everything", () => act({ action: "heal" }), "primary");
const listOfMessages = [el("div", { class: "buttons" }, pause), messages];
const left = [
  el("div", { class: "ring-place" }, ring.element),
  el("div", { class: "title-row" }, el("p", { class: "quiet" }, "Draw a line across links to cut them."), heal),
  group("Messages", "The last requests between your nodes and their replies, without repetitions.", ...listOfMessages),
];
const right = [
  group("Nodes", "A node that you kill keeps its files. Restart runs your latest code.", cards),
  group("Client", "You can also use curl with the ports above.", el("div", { class: "buttons client" }, client), replies),
  group("Links", "A link carries the calls of one node, and their replies.", el("table", { class: "links-table" }, links)),
];
const columns = [left, right].map((parts) => el("div", { class: "stack" }, parts));
document.getElementById("screen-lab").append(verdict, el("div", { class: "columns" }, columns));

async function act(action) {
  // The build may take a while.
  if (action.action === "restart") tell(`Restarting ${state.nodes[action.node].name} with your latest code.`);
  const options = { method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify(action) };
  const reply = await fetch("/action", options).then(
    (response) => response.json(),
    () => ({ error: "the lab does not answer" }),
  );
  if (reply.error) tell(`Error: ${reply.error}`, false);
  else if (reply.lines.length > 0) setText(replies, reply.lines.map(visible).join("\n"));
}

function setLink(link, change) {
  return act({ action: "link", ...link, ...change });
}

function makeButtons(node) {
  const button = (label) => actionButton(label, () => act({ action: label.toLowerCase(), node }));
  return el("div", { class: "buttons faults" }, ["Kill", "Restart", "Pause", "Resume", "Isolate"].map(button));
}

function makeCard({ name, url }) {
  const label = el("div", {}, el("b", {}, name), el("span"), el("small", {}, `port ${new URL(url).port}`));
  const buttons = makeButtons(numberOf(name));
  buttons.append(el("a", { href: `/output/${name}`, target: "_blank" }, "All output"));
  return el("li", { "aria-label": name }, label, buttons, el("pre", { class: "lines", tabindex: 0 }));
}

function updateCard(card, { process, role, output }) {
  const [label, , printed] = card.children;
  setText(label.children[1], STATES[process] ?? role);
  showLines(printed, output.map(visible));
}

function showLines(list, texts) {
  const text = texts.join("\n");
  if (isPaused || list.textContent === text) return;
  setText(list, text);
  list.scrollTop = list.scrollHeight;
}

function makeLinkRow({ from, to }, place = state.links.findIndex((link) => link.from === from && link.to === to)) {
  const name = `${state.nodes[from].name} to ${state.nodes[to].name}`;
  const cut = actionButton("", () => setLink(state.links[place], { cut: !state.links[place].cut }));
  const onchange = () => setLink(state.links[place], { delayMs: Number(delay.value) });
  const options = DELAYS_MS.map((ms) => el("option", { value: ms }, ms === 0 ? "no delay" : `${ms} ms`));
  const delay = el("select", { "aria-label": `Delay from ${name}`, onchange }, options);
  return el("tr", {}, el("th", { scope: "row" }, name), el("td", {}, cut), el("td", {}, delay));
}

function updateLinkRow(row, { cut, delayMs }) {
  const [button, delay] = row.querySelectorAll("button, select");
  setText(button, cut ? "Connect" : "Cut");
  setAttribute(button, "class", cut ? "cut" : null);
  if (document.activeElement !== delay) delay.value = delayMs;
}

/** Says only what the nodes report, because their rules may be any. */
function describe() {
  const leaders = state.nodes.filter(({ process, role }) => process === "running" && role === "leader");
  const claims = leaders.map(({ name, term }) => `${name} leads term ${term}`).join(", and ");
  return [claims || "No node leads", ["waiting", "good"][leaders.length] ?? "bad"];
}

function lineOf({ from, to, label, reply, lost }) {
  const result = lost ? "  (lost)" : reply === null ? "" : `  ↩ ${reply}`;
  return visible(`${state.nodes[from].name} → ${state.nodes[to].name}: ${label}${result}`);
}

/** A heartbeat may carry all data, or a counter, so only a comparison tells whether it says something new. */
function isNews(message) {
  const link = `${message.from} ${message.to}`;
  const line = lineOf(message);
  const form = message.kind === "heartbeat" ? line.replace(/\b(?!term=)\w+=[\d.]+/gi, "") : line;
  const last = lastOnLink.get(link);
  lastOnLink.set(link, form);
  return form !== last;
}

function draw([text, tone]) {
  setText(title, text);
  setAttribute(verdict, "class", `verdict ${tone}`);
  const nameOf = ({ name }) => name;
  reconcile(cards, state.nodes, nameOf, makeCard, updateCard);
  reconcile(target, state.nodes, nameOf, ({ name }) => el("option", {}, name));
  reconcile(links, state.links, (_, place) => place, makeLinkRow, updateLinkRow);
  showLines(messages, lines);
  ring.update();
}

for (let next = 0; ; await new Promise((resolve) => setTimeout(resolve, POLL_MS))) {
  const fresh = await fetch(`/state?from=${next}`).then(
    (response) => response.json(),
    () => null,
  );
  if (fresh) {
    state = fresh;
    feed(state);
    lines = [...lines, ...state.messages.filter(isNews).map(lineOf)].slice(-MAX_LINES);
  }
  // A lab that starts again counts from 0.
  next = fresh ? (fresh.messages.at(-1)?.id ?? next - 1) + 1 : 0;
  draw(fresh ? describe() : ["The lab has stopped", "bad"]);
}
