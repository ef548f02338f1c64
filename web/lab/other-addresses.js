// Tells where the page can be loaded while the member that serves it is down.

import { members } from "../shared/cluster.js";
import { el } from "../shared/dom.js";
import { homeName, seesRealAddresses } from "../shared/feed.js";

export function makeOtherAddresses() {
  const name = homeName();
  // Behind a tunnel, the members' addresses mean something else to the browser.
  const others = members().filter((node) => seesRealAddresses() && node.name !== name && URL.canParse(node.url));
  const links = others.flatMap(({ url }) => [" or ", el("a", { href: `${url}/#lab` }, new URL(url).host)]).slice(1);
  const advice =
    links.length > 0
      ? ["While it is down, you can load the page from ", ...links, "."]
      : ["The page knows no other address, so only ", el("code", {}, `bellwether node start ${name}`), " undoes a kill."];
  return el("p", { class: "quiet other-addresses" }, `${name} serves this page. `, advice);
}
