// The instances of `bellwether run --group`, as `bellwether rollout` lists them.

import { group } from "../shared/action.js";
import { nearestMember } from "../shared/cluster.js";
import { el, reconcile, scrollTable, setText, visible } from "../shared/dom.js";
import { groupPrefixes, readGroups } from "../shared/groups.js";
import { makeHalt } from "../shared/halt.js";
import { keepCurrent } from "../shared/live.js";

const COLUMNS = ["Group", "Host", "PID", "Folders", "Read", "Runs", "State"];
/** A read visits every key of the groups' folders, so a slow one is followed by a rest. */
const REST_PER_MS = 20;

export function makeRollouts() {
  const halts = el("div", { class: "halts" });
  const rows = el("tbody");
  const head = el("tr", {}, ...COLUMNS.map((name) => el("th", { scope: "col" }, name)));
  const table = scrollTable("Instances", "instances", head, rows);
  const state = el("p", { class: "quiet" });
  const content = el("div", {}, halts, table, state);

  const show = (groups, text) => {
    const instances = groups.flatMap(({ name, instances: all }) => all.map((instance) => ({ ...instance, name })));
    const halted = groups.filter(({ halt }) => halt);
    reconcile(halts, halted, ({ name, halt }) => `${name} ${halt.reason}`, makeHalt);
    reconcile(rows, instances, (instance) => JSON.stringify(instance), makeRow);
    table.hidden = instances.length === 0;
    setText(state, table.hidden ? text : "");
  };
  show([], "");
  const load = keepCurrent(content, {
    refresh: async () => show(await readGroups(nearestMember()), "No instances."),
    explain: (text) => show([], text),
    isAllowed: () => groupPrefixes().length > 0,
    restPerMs: REST_PER_MS,
  });
  const explanation = "The programs that take releases in a group, with the revisions that they have read and run.";
  return { element: group("Rollouts", explanation, content), load };
}

function makeRow({ name, host, pid, folders, read, runs, state, reason }) {
  const cells = [name, host, pid, folders.join(", "), read, runs].map((text) => el("td", {}, visible(String(text))));
  const isStuck = ["failed", "halted", "refused"].includes(state);
  const text = visible(reason ? `${state}: ${reason}` : String(state));
  return el("tr", {}, cells, el("td", { class: isStuck && "warning" }, text));
}
