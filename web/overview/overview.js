// The first screen, for operators: health, capacity and the members, which fit into 1366x768 together. Below them are
// the last hour, and what the clients do.

import { makeFindingList } from "../cluster/findings.js";
import { bytes, el, number, plural, setAttribute, setText } from "../shared/dom.js";
import { health, VERDICTS } from "../shared/health.js";
import { makeActivity } from "./activity.js";
import { showMember } from "./details.js";
import { makeLastHour } from "./last-hour.js";
import { makeMemberRows } from "./member-rows.js";

export function makeOverviewScreen(section) {
  const parts = [makeHeadline(), makeCapacity(), makeMemberRows()];
  section.append(...parts.map(({ element }) => element), ...makeLastHour(), makeActivity());
  return {
    update() {
      const report = health();
      for (const part of parts) part.show(report);
    },
  };
}

function makeHeadline() {
  const [badge, title, lead, more] = [el("b", { class: "badge" }), el("h1"), el("p"), el("summary")];
  const list = makeFindingList(showMember);
  const advice = el("details", {}, more, list.element);
  const element = el("div", {}, el("div", { class: "headline" }, badge, title), lead, advice);

  const show = ({ verdict, headline, summary, findings }) => {
    // In an outage, the advice matters more than anything below it.
    if (verdict === "unavailable" && !element.classList.contains(verdict)) advice.open = true;
    setAttribute(element, "class", `health ${verdict}`);
    setText(badge, VERDICTS[verdict] ?? verdict);
    setText(title, headline);
    setText(lead, verdict === "healthy" ? summary : (findings[0]?.evidence ?? summary));
    advice.hidden = findings.length === 0;
    setText(
      more,
      verdict === "healthy" ? plural(findings.length, "note") : `${plural(findings.length, "finding")}, and what to do`,
    );
    list.show(findings);
  };
  return { element, show };
}

/** Every member stores all data, so the member with the least room sets the capacity of the cluster. */
function makeCapacity() {
  const tiles = ["Keys", "Data", "Free disk", "Memory", "Failures tolerated"].map((label) =>
    el("div", {}, el("dt", {}, label), el("dd", {}, el("b"), " ", el("span"))),
  );
  const element = el("dl", { class: "capacity" }, tiles);

  const show = ({ facts, failuresTolerated }) => {
    const sortedBy = (field) =>
      facts.filter((one) => Number.isFinite(one[field])).toSorted((a, b) => a[field] - b[field]);
    const largest = sortedBy("storeBytes").at(-1);
    const fullest = sortedBy("freeDiskBytes")[0];
    const heaviest = sortedBy("residentBytes").at(-1);
    const limit = (count) => (count ? `of ${bytes(count)} ` : "");
    const texts = [
      [number(sortedBy("keys").at(-1)?.keys), ""],
      largest && [bytes(largest.storeBytes), largest.quotaBytes ? `${limit(largest.quotaBytes)}quota` : "no quota"],
      fullest && [bytes(fullest.freeDiskBytes), `least, on ${fullest.nodeId}`],
      heaviest && [
        bytes(heaviest.residentBytes),
        `${limit(heaviest.memoryLimitBytes) || "most, "}on ${heaviest.nodeId}`,
      ],
      [number(failuresTolerated), ""],
    ];
    tiles.forEach((tile, index) => {
      const [value, note] = texts[index] ?? ["–", ""];
      setText(tile.lastChild.firstChild, value);
      setText(tile.lastChild.lastChild, note);
    });
  };
  return { element, show };
}
