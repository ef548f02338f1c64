// Starts the page: which screen is shown, and when it is drawn.
// The address's #hash names the screen, which reads the rest of it itself: #keys/user%2Falice.

import { anyMember, contactProblem, isLab, isReached, members, on, start } from "./shared/cluster.js";
import { el, setAttribute, setText, visible } from "./shared/dom.js";
import { originStatus } from "./shared/feed.js";
import { clusterName, health, VERDICTS, watchHealth } from "./shared/health.js";
import { ask, hasProxyLogin, logIn, needsPassword } from "./shared/http.js";
import { makeClusterScreen, makeSharedPanels } from "./cluster/screen.js";
import { makeKeysScreen } from "./keys/keys.js";
import { shorten } from "./keys/names.js";
import { makeLabScreen } from "./lab/lab.js";
import { makeOperateScreen } from "./operate/operate.js";
import { makeOverviewScreen } from "./overview/overview.js";
import { makeRing } from "./cluster/ring.js";
import { findRecording, isReplay, play } from "./replay/replay.js";
import { keepLogin } from "./shared/renewal.js";
import { watchRights } from "./shared/rights.js";
import { isLocked, logOut, user } from "./shared/session.js";
import { isPaused } from "./shared/tabs.js";
import { leadershipVerdict } from "./cluster/verdict.js";

/** Members report up to ten times a second each; the eye needs no more than this. */
const DRAW_EVERY_MS = 100;
/** Also without news: silence is news, too. */
const DRAW_AT_LEAST_EVERY_MS = 500;

// The picture is on two screens, so that the effect of a fault is visible beside its button.
const ring = makeRing();
const shared = makeSharedPanels();
// Their ids differ from the hashes: otherwise the browser would scroll to them.
const main = document.getElementById("main");
const sections = [...main.querySelectorAll("section")];
const sectionOf = (name) => sections.find(({ id }) => id === `screen-${name}`);
const lockScreen = el(
  "section",
  {},
  el("h1", {}, "Log in to see the cluster"),
  el("p", {}, "This cluster requires authentication."),
);
const screens = {
  overview: makeOverviewScreen(sectionOf("overview")),
  cluster: makeClusterScreen(sectionOf("cluster"), ring, shared),
  keys: makeKeysScreen(sectionOf("keys")),
  operate: makeOperateScreen(sectionOf("operate")),
  lab: makeLabScreen(sectionOf("lab"), ring, shared),
};
const labLink = document.querySelector('nav a[href="#lab"]');

function route() {
  if (isLocked()) return;
  const [wanted] = location.hash.slice(1).split(/[/?]/);
  // "#main" is where the link for keyboards leads.
  if (wanted === "main" && shown) return;
  // Students come for the picture, and operators for the overview.
  const first = isLab() || isReplay() ? "cluster" : "overview";
  const name = Object.hasOwn(screens, wanted) && !(wanted === "lab" && labLink.hidden) ? wanted : first;
  for (const screen of Object.keys(screens)) sectionOf(screen).hidden = screen !== name;
  for (const link of document.querySelectorAll("nav a")) {
    if (link.hash === `#${name}`) link.setAttribute("aria-current", "page");
    else link.removeAttribute("aria-current");
  }
  shown = screens[name];
  shown.open?.();
  draw();
}

/** Takes the screens out of the document. They keep their state, such as an unsaved edit, for the same user. */
function hideScreens() {
  for (const section of sections) section.hidden = true;
  main.replaceChildren(lockScreen);
  shown = null;
  draw();
}

function showScreens() {
  if (!lockScreen.isConnected) return;
  main.replaceChildren(...sections);
  route();
}

let shown = null;
let drawing = null;

function draw() {
  drawing = null;
  if (!document.hidden) shown?.update();
  announce();
  showVerdict();
  showBanner();
  showUser();
}

function drawSoon() {
  drawing ??= setTimeout(() => requestAnimationFrame(draw), DRAW_EVERY_MS);
}

/** Shows the cluster's health in the title of the page, and tells it to screen readers. */
function announce() {
  // A recording has no diagnosis.
  const leadership = leadershipVerdict(members(), members().filter(isReached));
  const { headline, verdict } = isReplay() ? { headline: leadership.title } : health();
  const mark = ["degraded", "unavailable"].includes(verdict) ? "! " : "";
  // A hidden tab does not poll, so its title must not go on promising health.
  document.title = document.hidden ? "Bellwether" : `${mark}${headline.replace(/\.$/, "")} · Bellwether`;
  const showsPicture = shown === screens.cluster || shown === screens.lab;
  setText(document.getElementById("announcer"), showsPicture ? leadership.title : headline);
}

function showVerdict() {
  const [link, { verdict, headline }] = [document.getElementById("verdict"), health()];
  link.hidden = isReplay();
  setAttribute(link, "class", verdict);
  setAttribute(link, "title", headline);
  setText(link.firstElementChild, visible(clusterName() ?? ""));
  setText(link.lastElementChild, VERDICTS[verdict] ?? verdict);
}

/** Keys and Operate would look normal during an outage. The other screens have it in their headings. */
function showBanner() {
  const banner = document.getElementById("banner");
  const problem = (originStatus() !== null || isPaused()) && contactProblem();
  const { verdict, headline } = health();
  const texts = { degraded: headline, unavailable: `${headline} What you see may be out of date.` };
  const text = problem ? `${problem.title}. ${problem.detail}` : texts[verdict];

  banner.hidden = !text || ![screens.keys, screens.operate].includes(shown);
  setAttribute(banner, "class", verdict);
  setText(banner.firstElementChild, text ?? "");
  banner.lastElementChild.hidden = Boolean(problem);
}

function showUser() {
  const button = document.getElementById("who");
  button.hidden = !user() && !hasProxyLogin() && !needsPassword() && !isLocked();
  setText(button, user() ? `${shorten([user()])[0]}: log out` : "Log in");
}

/** Shows the link to the lab if `bellwether up --lab` runs the members. */
async function lookForLab() {
  const node = anyMember();
  if (!node?.says.lab) return;
  document.getElementById("lab-warning").hidden = false;
  const { ok, status, json } = await ask(node, "/v1/lab/nodes", { quiet: true });
  // Without `up`, no member can start and stop the others, so the page does not ask again.
  if (ok || status === 404) clearInterval(search);
  // Two requests may have been on their way.
  if (!ok || !labLink.hidden) return;
  labLink.hidden = false;
  screens.lab.begin(json.nodes);
  if (location.hash.startsWith("#lab")) route();
}

document.getElementById("who").addEventListener("click", () => {
  if (user()) logOut();
  else logIn(null, { isRequired: isLocked() });
});
addEventListener("bellwether-locked", hideScreens);
addEventListener("bellwether-login", showScreens);
addEventListener("hashchange", route);
// A hidden tab gets no animation frames.
document.addEventListener("visibilitychange", draw);
on("node", (node, before) => {
  // Only now does the page know which screen comes first.
  if (!before && node.says.lab && shown === screens.overview) route();
});
on("change", drawSoon);
setInterval(drawSoon, DRAW_AT_LEAST_EVERY_MS);
const recording = await findRecording();
const search = recording ? null : setInterval(lookForLab, 1000);
if (recording) {
  // A recording has no members that could answer.
  document.querySelector('nav[aria-label="Screens"]').hidden = true;
  play(recording);
} else {
  start();
  watchHealth();
  watchRights();
  keepLogin();
}
route();
// During an upgrade, the page may come from a version that lacks this element.
document.getElementById("not-started")?.remove();
