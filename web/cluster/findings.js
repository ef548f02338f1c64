// The findings of `bellwether doctor`, beside the heading.
// The page only collects the facts of the members. A member applies the rules, so that they exist once.

import { anyMember, on, reached } from "../shared/cluster.js";
import { el, reconcile, setAttribute, setText } from "../shared/dom.js";
import { ask, call } from "../shared/http.js";

const LOOK_EVERY_MS = 2000;
const QUIETLY = { quiet: true, mayLogIn: false, timeoutMs: 3000 };
const LABELS = { serious: "Serious", warning: "Warning", note: "Note" };

/** Resolves to the report, or to null if no member gives one. */
async function diagnose() {
  const survey = { facts: [], outdated: [], endpoint: anyMember().url };
  let judge = null;
  await Promise.all(
    reached().map(async (node) => {
      const { ok, status, json } = await ask(node, "/v1/facts", QUIETLY);
      if (status === 404) survey.outdated.push(node.name);
      if (!ok) return;
      survey.facts.push(json);
      // The first to answer is not stalled.
      judge ??= node;
    }),
  );
  const reply = judge && (await call(judge, "/v1/diagnosis", survey, QUIETLY));
  return reply?.ok ? reply.json : null;
}

export function makeFindings() {
  const [title, lead, list, summary] = [el("b"), el("span"), el("ul"), el("p", { class: "quiet" })];
  const element = el("details", { class: "findings" }, el("summary", {}, title, lead), list, summary);
  const heading = (finding) => `${LABELS[finding.severity]}: ${finding.title}`;

  const show = (report) => {
    const findings = report?.findings ?? [];
    const [worst, ...others] = findings;
    const more = others.length > 0 ? ` (${others.length} more)` : "";
    setAttribute(element, "class", `findings ${worst?.severity ?? ""}`);
    setText(title, worst ? heading(worst) + more : report ? "No findings" : "No diagnosis");
    setText(lead, worst?.evidence ?? report?.summary ?? "Waiting for the facts of the members.");
    setText(summary, report?.summary ?? "");
    reconcile(
      list,
      findings,
      (finding) => `${finding.title}\n${finding.nodes}`,
      () => el("li", {}, el("b"), el("p"), el("code")),
      ({ children }, finding) => {
        const texts = [heading(finding), `${finding.evidence} ${finding.advice}`, finding.command];
        texts.forEach((text, index) => setText(children[index], text));
      },
    );
  };

  const look = async () => {
    if (element.checkVisibility() && !document.hidden) show(anyMember() && (await diagnose()));
    setTimeout(look, LOOK_EVERY_MS);
  };
  show(null);
  setTimeout(look, LOOK_EVERY_MS / 4);
  // The members of a recording cannot be asked.
  on("reset", () => (element.hidden = true));
  return element;
}
