// The findings of `bellwether doctor`: the worst one in a few lines, which open to all of them with their advice.

import { on } from "../shared/cluster.js";
import { makeCommand } from "../shared/command.js";
import { el, reconcile, setAttribute, setText } from "../shared/dom.js";
import { health, SEVERITIES } from "../shared/health.js";

export function makeFindings() {
  const [title, lead, summary] = [el("b"), el("span"), el("p", { class: "quiet" })];
  const list = makeFindingList();
  const element = el("details", { class: "findings" }, el("summary", {}, title, lead), list.element, summary);
  // The members of a recording cannot be asked.
  on("reset", () => (element.hidden = true));

  const update = () => {
    const report = health();
    const [worst, ...others] = report.findings;
    const more = others.length > 0 ? ` (${others.length} more)` : "";
    setAttribute(element, "class", `findings ${worst?.severity ?? ""}`);
    setText(title, worst ? heading(worst) + more : report.headline);
    setProse(lead, worst?.evidence ?? report.summary);
    setText(summary, report.summary);
    list.show(report.findings);
  };
  return { element, update };
}

/** Shows what stands between backticks as code. An unchanged text keeps the user's selection. */
function setProse(element, text) {
  const parts = text.split("`");
  if (element.textContent === parts.join("")) return;
  element.replaceChildren(...parts.map((part, index) => (index % 2 === 1 ? el("code", {}, part) : part)));
}

/** Each finding with its evidence, its advice and its command. `openMember(name)` shows one of its nodes. */
export function makeFindingList(openMember = null) {
  const element = el("ul", { class: "finding-list" });
  const show = (findings) =>
    reconcile(
      element,
      findings,
      // Titles contain figures that change, and a new element would lose the user's selection.
      (finding, index) => `${index}\n${finding.cause}`,
      () => el("li", {}, el("b"), el("span", { class: "nodes" }), el("p"), makeCommand()),
      ({ children: [title, nodes, text, command] }, finding) => {
        setText(title, heading(finding));
        setProse(text, `${finding.evidence} ${finding.advice}`);
        setText(command.firstChild, finding.command);
        const makeLink = (name) => el("button", { type: "button", class: "link", onclick: () => openMember(name) }, name);
        reconcile(nodes, openMember ? finding.nodes : [], String, makeLink);
      },
    );
  return { element, show };
}

function heading({ severity, title }) {
  return `${SEVERITIES[severity]}: ${title}`;
}
