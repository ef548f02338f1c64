// The time to live of the open key: how much is left, and what the next write does with it.

import { duration, el, setText } from "../shared/dom.js";
import { ask } from "../shared/http.js";

/** Between these requests the page counts down by itself. A client may renew the lease at any time. */
const POLL_INTERVAL_MS = 5000;

/** `nodeOf()` returns the member to ask. */
export function makeTimeToLive(nodeOf) {
  const choice = el("select", { onchange: () => showField() });
  const seconds = el("input", { type: "number", min: 2, value: 60, "aria-label": "Seconds" });
  const time = el("label", { hidden: true }, seconds, "seconds");
  const left = el("span", { class: "quiet" });
  const element = el("div", { class: "ttl" }, el("label", {}, "Time to live", choice), time, left);
  /** The lease of the key, or null, and when it ends. */
  let lease = null;
  let endsAt = null;

  const showField = () => {
    time.hidden = choice.value !== "new";
    // An invalid field stops the form, also while it is hidden.
    seconds.disabled = time.hidden;
  };

  const refresh = async () => {
    if (!lease || document.hidden || !element.checkVisibility()) return;
    const asked = lease;
    const reply = await ask(nodeOf(), `/v1/leases/${asked}`, { quiet: true });
    if (asked !== lease || !reply.ok) return;
    endsAt = performance.now() + reply.json.remaining * 1000;
    draw();
  };

  const draw = () => {
    const rest = Math.max(0, Math.round((endsAt - performance.now()) / 1000));
    setText(left, endsAt === null ? "" : `Deleted in ${duration(rest)}, unless a client renews its lease.`);
  };

  setInterval(draw, 1000);
  setInterval(refresh, POLL_INTERVAL_MS);
  return {
    element,
    /** `of` is the lease of the key that is shown, or null. */
    show(of) {
      // The choice of the user stays when the value changes.
      if (of === lease && choice.value) return;
      const setsNew = choice.value === "new";
      lease = of;
      endsAt = null;
      const choices = { ...(of && { keep: "as it is" }), none: of ? "remove it" : "none", new: "set it to" };
      choice.replaceChildren(...Object.entries(choices).map(([value, words]) => el("option", { value }, words)));
      if (setsNew) choice.value = "new";
      showField();
      draw();
      refresh();
    },
    /** The parameters of the next write. */
    query() {
      return { keep: { ttl: "keep" }, none: {}, new: { ttl: `${seconds.value}s` } }[choice.value];
    },
    /**
     * Lets the next write remove a time to live, unless the user has made another choice. The lease of a program, such
     * as that of a registration, stays.
     */
    async chooseRemoval() {
      const asked = lease;
      if (choice.value !== "keep") return;
      const reply = await ask(nodeOf(), `/v1/leases/${asked}`, { quiet: true });
      if (asked === lease && choice.value === "keep" && reply.json?.implicit) choice.value = "none";
    },
    /** After a write, and for another key, the next write leaves the time to live alone. */
    reset() {
      choice.replaceChildren();
    },
  };
}
