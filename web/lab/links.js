// The faults of the network between the members, in the lab.
// The sender has the rules for its messages, so the page asks the sender. Each request also repeats the rules
// for received messages, because a member heals the direction that a request leaves out.

import { actionButton, group } from "../shared/action.js";
import { isReached, member, members, reached } from "../shared/cluster.js";
import { askFirst, tell } from "../shared/dialog.js";
import { el, reconcile, scrollTable, setAttribute, setText } from "../shared/dom.js";
import { ask, asJson, why } from "../shared/http.js";

const OPEN = { delayMs: 0, cut: false, loss: 0, duplicate: 0, reorder: 0 };

function rulesOf(way = {}) {
  return Object.fromEntries(Object.keys(OPEN).map((name) => [name, way[name] ?? OPEN[name]]));
}

/** `onHealed()` is called when the user has ended faults of links. */
export function makeLinks(onHealed) {
  /** The last known links, by the name of the sender and of the other member. */
  const known = new Map();
  const head = el("tr");
  const body = el("tbody");
  const element = group(
    "Links",
    "Rows send, columns receive. Choose a link to cut it or to cause other faults.",
    scrollTable("Links", "links-table", head, body),
    el(
      "div",
      { class: "buttons" },
      actionButton("Heal all links", () => heal(), "primary"),
      actionButton("Split the cluster…", () => split()),
    ),
  );

  const refresh = () =>
    Promise.all(
      reached().map(async (node) => {
        const reply = await ask(node, "/v1/lab/network", { quiet: true });
        if (reply.ok) known.set(node.name, new Map(reply.json.links.map((link) => [link.nodeId, link])));
      }),
    );

  /** Sets one direction. Returns the error, or null. */
  const set = async (from, to, rules) => {
    const receive = rulesOf(known.get(from)?.get(to)?.receive);
    const reply = await ask(member(from), `/v1/lab/network/${encodeURIComponent(to)}`, {
      method: "PUT",
      ...asJson({ send: rules, receive }),
    });
    return reply.ok ? null : `${from} to ${to}: ${why(reply)}`;
  };

  const report = async (changes, success) => {
    const failures = (await Promise.all(changes)).filter(Boolean);
    tell(failures.length > 0 ? `Some changes failed. ${failures.join(" ")}` : success, failures.length === 0);
    await refresh();
    update();
  };

  const heal = () => {
    if ([...known.values()].some((links) => [...links.values()].some(hasFaults))) onHealed();
    return report(
      reached().map(async (node) => {
        const reply = await ask(node, "/v1/lab/network", { method: "DELETE" });
        return reply.ok ? null : `${node.name}: ${why(reply)}`;
      }),
      "All links are healed.",
    );
  };

  /** Cuts the links between these pairs in both directions. A member that does not answer needs no cut. */
  const cut = (pairs, success) => {
    const ways = pairs.flatMap(([one, other]) => [
      [one, other],
      [other, one],
    ]);
    const changes = ways.filter(([from]) => isReached(member(from)));
    return report(
      changes.map(([from, to]) => set(from, to, { ...OPEN, cut: true })),
      success,
    );
  };

  const isolate = (names) => {
    const others = members().filter(({ name }) => !names.includes(name));
    return cut(
      names.flatMap((one) => others.map(({ name }) => [one, name])),
      `${names.join(", ")} ${names.length === 1 ? "is" : "are"} isolated from the others.`,
    );
  };

  const split = async () => {
    const fields = members().map(({ name }) => ({ name, label: name, type: "checkbox" }));
    const sides = await askFirst({
      title: "Split the cluster",
      text: "Choose the members of one side. Only a side with a majority can elect a leader and accept writes.",
      button: "Split",
      fields,
    });
    if (sides) await isolate(Object.keys(sides).filter((name) => sides[name]));
  };

  const change = async (from, to) => {
    const now = rulesOf(known.get(from)?.get(to)?.send);
    const chance = (name, label) => ({
      name,
      label,
      type: "number",
      min: 0,
      max: 100,
      value: Math.round(now[name] * 100),
    });
    const answers = await askFirst({
      title: `From ${from} to ${to}`,
      button: "Set",
      fields: [
        { name: "cut", label: "Cut: no message arrives", type: "checkbox", value: now.cut },
        {
          name: "delayMs",
          label: "Delay of log entries, in milliseconds",
          type: "number",
          min: 0,
          max: 60000,
          value: now.delayMs,
        },
        chance("loss", "Lost messages, in percent"),
        chance("duplicate", "Duplicated messages, in percent"),
        chance("reorder", "Reordered messages, in percent"),
        { name: "both", label: `The same faults from ${to} to ${from}`, type: "checkbox" },
      ],
    });
    if (!answers) return;
    const part = (name) => Number(answers[name]) / 100;
    const rules = {
      cut: answers.cut,
      delayMs: Number(answers.delayMs),
      loss: part("loss"),
      duplicate: part("duplicate"),
      reorder: part("reorder"),
    };
    const ways = answers.both
      ? [
          [from, to],
          [to, from],
        ]
      : [[from, to]];
    await report(
      ways.map(([one, other]) => set(one, other, rules)),
      `${from} to ${to}: ${describe(rules)}.`,
    );
  };

  const makeCell = (from, to) =>
    from === to ? el("td") : el("td", {}, el("button", { type: "button", onclick: () => change(from, to) }));

  const update = () => {
    const names = members().map(({ name }) => name);
    reconcile(
      head,
      ["from \\ to", ...names],
      (name) => name,
      (name) => el("th", { scope: "col" }, name),
    );
    reconcile(
      body,
      names,
      (name) => name,
      () => el("tr"),
      (row, from) => {
        const makeFirst = () => el("th", { scope: "row" }, from);
        reconcile(
          row,
          ["", ...names],
          (name) => name,
          (to) => (to === "" ? makeFirst() : makeCell(from, to)),
          (cell, to) => {
            if (to !== "" && to !== from) updateCell(cell.firstChild, from, to);
          },
        );
      },
    );
  };

  const updateCell = (button, from, to) => {
    const link = known.get(from)?.get(to);
    // The receiver may drop the message. The effect is the same.
    const [sent, taken] = [rulesOf(link?.send), rulesOf(known.get(to)?.get(from)?.receive)];
    const words = describe(describe(sent) === "open" ? taken : sent);
    setText(button, words);
    setAttribute(button, "class", words === "open" ? "" : words === "cut" ? "cut" : "troubled");
    setAttribute(button, "aria-label", `${from} to ${to}: ${words}`);
    button.disabled = !isReached(member(from));
  };

  const isCut = (from, to) => Boolean(known.get(from)?.get(to)?.send?.cut || known.get(to)?.get(from)?.receive?.cut);

  const delayOf = (from, to) =>
    (known.get(from)?.get(to)?.send?.delayMs ?? 0) + (known.get(to)?.get(from)?.receive?.delayMs ?? 0);

  return { element, refresh, update, isolate, cut, isCut, delayOf };
}

/** Whether a link, as a member reports it, has faults in one of its directions. */
export function hasFaults({ send, receive }) {
  return [send, receive].some((way) => describe(way) !== "open");
}

function describe({ cut, delayMs, loss, duplicate, reorder }) {
  if (cut) return "cut";
  const percent = (part) => `${Math.round(part * 100)}%`;
  const troubles = [
    delayMs > 0 && `${delayMs} ms delay`,
    loss > 0 && `${percent(loss)} lost`,
    duplicate > 0 && `${percent(duplicate)} duplicated`,
    reorder > 0 && `${percent(reorder)} reordered`,
  ];
  return troubles.filter(Boolean).join(", ") || "open";
}
