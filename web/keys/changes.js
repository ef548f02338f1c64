// The recent changes below the open prefix, newest first. It reads them once, and then only adds the newer ones.

import { actionButton } from "../shared/action.js";
import { el, reconcile, setText, visible } from "../shared/dom.js";
import { readGroups } from "../shared/groups.js";
import { makeHalt } from "../shared/halt.js";
import { sameCluster } from "../shared/http.js";
import { makeWarning } from "../shared/read.js";
import { areRightsKnown, mayReadAll } from "../shared/rights.js";
import { makeEntry, readChanges } from "./change-entry.js";

/** The revisions that are shown at first, and that each click adds. */
const AT_ONCE = 20;
/** A page is empty if it has only passed over keys with a lease. After this many pages, the user must ask for more. */
const MAX_PAGES = 20;
/** A request visits every key of the prefix, so a slow one is followed by a rest. A stalled member is slow, too. */
const REST_PER_MS = 9;
const MAX_REST_MS = 4000;

/** `open(key)` shows a key, and `changed()` is called after a revert. */
export function makeChanges(desk, { open, changed }) {
  let prefix = null;
  /** What is shown. Replacing it discards the responses that are still on their way. */
  let view = null;

  const title = el("h2", { tabindex: -1 });
  const hidesLeased = el("input", { type: "checkbox", checked: true, onchange: () => restart() });
  const filter = el("label", { class: "check" }, hidesLeased, "hide keys with a time to live or a lease");
  const newer = actionButton("Show newer changes", () => restart(), "primary");
  const warning = makeWarning();
  const halts = el("div", { class: "halts" });
  const list = el("ol");
  const end = el("p", { class: "quiet" });
  const more = actionButton("Show earlier changes", () => {
    view.wanted = view.entries.length + AT_ONCE;
    enqueue(readOlder);
  });
  const element = el(
    "section",
    { class: "panel changes", hidden: true },
    title,
    el("div", { class: "title-row" }, filter, newer),
    warning.element,
    halts,
    list,
    end,
    more,
  );

  const restart = () => {
    view = {
      node: desk.node(),
      consistency: desk.consistency(),
      prefix,
      query: { group: true, skip_leased: hidesLeased.checked },
      headers: {},
      /** The rows of each revision, and how many revisions the user wants to see. */
      entries: [],
      wanted: AT_ONCE,
      /** The entries are complete up to this revision. Null before the first response. */
      revision: null,
      oldestRevision: 0,
      /** The parameters for the older changes, or null if there are none. */
      older: {},
      isBehind: false,
      /** The groups that a release of these keys has halted. */
      halted: [],
      problem: "",
      /** Why the newest changes may be missing. */
      warning: "",
      work: Promise.resolve(),
    };
    list.replaceChildren();
    draw();
    showHalts(view);
    return enqueue(readOlder);
  };

  /** The reads of a view run one after the other, because each continues where the entries end. */
  const enqueue = (read) => {
    const own = view;
    own.work = own.work.then(async () => {
      if (own !== view || element.hidden || !own.node.says) return;
      own.problem = "";
      await read(own).catch((error) => {
        own.problem = `Cannot list the changes: ${error.message}`;
        // The revisions belong to a cluster that was replaced.
        if (error.status === 410) own.revision = null;
      });
      draw();
    });
    return own.work;
  };

  const readPage = async (own, query) => {
    const reply = await readChanges(own, { ...own.query, ...query });
    const { revision, oldestRevision, cursor, versions } = reply.json;
    Object.assign(own, { oldestRevision, headers: sameCluster(reply) });
    return { revision, warning: reply.warning, older: cursor ? { cursor } : null, entries: byRevision(versions) };
  };

  const readOlder = async (own) => {
    for (let pages = 0; pages < MAX_PAGES && own === view && own.older && own.entries.length < own.wanted; pages++) {
      const page = await readPage(own, { ...own.older, limit: own.wanted - own.entries.length });
      own.entries.push(...page.entries);
      own.older = page.older;
      if (own.revision === null) Object.assign(own, { revision: page.revision, warning: page.warning });
      draw();
    }
  };

  /** New entries would push out the ones that the user is reading, or put another undo under the pointer. */
  const isInUse = () => view.wanted > AT_ONCE || list.querySelector("details[open], .version-head button:hover") !== null;

  const readNewer = async (own) => {
    const page = await readPage(own, { since: own.revision, limit: AT_ONCE });
    own.warning = page.warning;
    own.isBehind = isInUse() && (page.entries.length > 0 || page.older !== null);
    if (own.isBehind) return;

    own.revision = page.revision;
    if (page.older) {
      // The known entries would follow after a gap.
      Object.assign(own, { entries: page.entries, older: page.older });
      return readOlder(own);
    }
    own.entries.unshift(...page.entries);
    if (own.entries.splice(own.wanted).length > 0) own.older = { before: own.entries.at(-1)[0].revision };
  };

  /** The changes do not wait for this, and they report an outage. */
  const showHalts = async (own) => {
    if (!own.node.says || !areRightsKnown() || !mayReadAll(own.prefix)) return;
    const overlaps = (folder) => folder.startsWith(own.prefix) || own.prefix.startsWith(folder);
    const halted = await readGroups(own.node, { onlyHalted: true }).catch(() => own.halted);
    own.halted = halted.filter(({ halt }) => halt.folders.some(overlaps));
    draw();
  };

  const draw = () => {
    element.hidden = !mayReadAll(prefix);
    setText(title, prefix === "" ? "Recent changes" : `Recent changes in ${visible(prefix)}`);
    reconcile(
      list,
      view.entries,
      (rows) => rows[0].revision,
      (rows) => makeEntry(rows, view, { desk, open, changed: () => (restart(), changed()) }),
      (entry) => entry.update(),
    );
    reconcile(halts, view.halted, ({ name, halt }) => `${name} ${halt.reason}`, makeHalt);
    warning.show(view.warning);
    newer.classList.toggle("unneeded", !view.isBehind);
    more.hidden = view.revision === null || view.older === null;
    setText(end, view.problem || describeEnd(view));
  };

  addEventListener("bellwether-rights", () => view && restart());

  return {
    element,
    mayBeOld: warning.isShown,
    reveal() {
      element.scrollIntoView();
      title.focus();
    },
    show(opened) {
      if (opened === prefix) return;
      prefix = opened;
      restart();
    },
    /** Resolves to false if it should be called again although the store has not changed. */
    async refresh() {
      await view.work;
      if (view.isBehind && isInUse()) return false;
      const began = performance.now();
      const isNew = view.node !== desk.node() || view.consistency !== desk.consistency() || view.revision === null;
      await (isNew ? restart() : Promise.all([enqueue(readNewer), showHalts(view)]));
      const restMs = isNew ? 0 : Math.min(MAX_REST_MS, (performance.now() - began) * REST_PER_MS);
      await new Promise((resolve) => setTimeout(resolve, restMs));
      return !view.problem && !view.isBehind;
    },
  };
}

/** Groups the rows of the history into entries, which have the rows of one revision. */
function byRevision(rows) {
  return [...Map.groupBy(rows, ({ revision }) => revision).values()];
}

function describeEnd({ entries, revision, oldestRevision, older, query }) {
  if (revision === null) return "Loading…";
  if (oldestRevision > 0 && (!older || entries.at(-1)?.[0].revision <= oldestRevision)) {
    return `The history is compacted at revision ${oldestRevision}. Before that, it has only the last write of each key that still existed, and a revert needs a backup.`;
  }
  if (older) return "";
  if (entries.length > 0) return "This is the beginning of the history.";
  return query.skip_leased ? "No changes. Keys with a time to live or a lease are hidden." : "No changes.";
}
