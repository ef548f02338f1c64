// The command that starts a member which an operator has added. It has the flags that `bellwether member add` prints.
// No member tells whether the cluster has a secret, or where, so the dialog suggests the usual file and lets the user
// change it.

import { makeCommand, shellWord } from "../shared/command.js";
import { askFirst } from "../shared/dialog.js";
import { el, setText } from "../shared/dom.js";
import { isLoopback } from "../shared/http.js";

/** `members` is the list of /v1/members. It has the new member, with this id, and the one that it `replaces`. */
export function showJoinCommand(members, memberId, replaces) {
  const url = members.find((one) => one.memberId === memberId).peerUrl;
  // If the only member is replaced, the new one has nobody else to join.
  const staying = members.filter((one) => one.memberId !== replaces || members.length <= 2);
  const { hostname, port, protocol } = new URL(url);
  const words = ["bellwether", "serve", "--join", staying.map(({ peerUrl }) => peerUrl).join(",")];
  words.push("--advertise-url", url, "--port", port || (protocol === "https:" ? "443" : "80"));
  // Without a secret, a node listens only on loopback, where the members would not reach it.
  const listen = isLoopback(url) ? [] : ["--listen", hostname.startsWith("[") ? "::" : "0.0.0.0"];

  const { flag, label, path, hint } = fileFor(url);
  const command = makeCommand();
  const input = el("input", { type: "text", value: path, spellcheck: "false", oninput: () => write() });
  const write = () => {
    const rest = input.value ? [flag, input.value] : listen;
    setText(command.firstChild, [...words, ...rest].map(shellWord).join(" "));
  };
  write();
  const field = el("div", { class: "field" }, el("label", { class: "field" }, label, input), el("small", {}, hint));
  const text = `Run this command on the machine of ${url}:`;
  return askFirst({ title: "Start the new member", text, detail: [command, field] });
}

function fileFor(url) {
  if (url.startsWith("https:")) {
    const hint = "It must name the members' secret and CAs, and the new node's own node_id and certificates.";
    return { flag: "--config", label: "Settings file", path: "/etc/bellwether/node.toml", hint };
  }
  const [path, advice] = isLoopback(url)
    ? ["bellwether-data/cluster/secret", '"bellwether up" keeps it in its data directory.']
    : ["/etc/bellwether/secret", "Copy it from a member first."];
  const hint = `${advice} Leave this empty if the members have no secret.`;
  return { flag: "--cluster-secret-file", label: "File with the cluster's secret", path, hint };
}
