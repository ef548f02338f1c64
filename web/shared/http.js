// Sends requests to members, logs in when a member requires it, and explains errors.
// A request names a member of cluster.js, never a URL, so that only routeTo() decides where a login is sent.

import { askFirst } from "./dialog.js";

/** The URL of the page, without its last slash. A proxy may serve it below a path. */
export const HOME = location.origin + location.pathname.replace(/\/(ui\/index\.html|[^/]*)$/, "");

const TOKEN = "bellwether.token";
const USER = "bellwether.user";
const LOGIN_HEADER = "X-Bellwether-Authorization";

/** Longer than any member takes to reply that the outcome is unknown. */
const TIMEOUT_MS = 20_000;

/** Names under which the browser reaches its own machine. URL has already normalised the spelling of addresses. */
const LOOPBACK = /^((.+\.)?localhost\.?|127(\.\d+){3}|0\.0\.0\.0|\[::1?\]|\[::ffff:7f[\da-f:]+\])$/;

/** gRPC's code, with which a member without a leader refuses a password that it does not know. */
const UNAVAILABLE = 14;
const MAYBE_WRONG = "the user or the password is wrong, or this member is starting or has missed their last change.";

/** One login dialog at a time, however many requests were refused. */
let login = null;
/** The user has closed the dialog. After that, only requests of the user open it again. */
let declined = false;
/** The user whose data the page may be showing, even after the token has expired. */
let lastUser = user();
/** Whether the members accept a login that a proxy adds. Null until the page has tried it. */
let isProxyAccepted = null;

export function hasProxyLogin() {
  return isProxyAccepted === true;
}

export function user() {
  return sessionStorage.getItem(USER);
}

export function logOut() {
  sessionStorage.removeItem(TOKEN);
  sessionStorage.removeItem(USER);
}

/** The header with the login. At the page's own origin, the browser may need `Authorization` for a proxy. */
export function authorization(url, isAnonymous = false) {
  const token = !isAnonymous && sessionStorage.getItem(TOKEN);
  const fallback = isProxyAccepted && !isAnonymous ? "proxy" : "none";
  if (url.startsWith(`${HOME}/`)) return { [LOGIN_HEADER]: token ? `Bearer ${token}` : fallback };
  return token ? { Authorization: `Bearer ${token}` } : {};
}

/** A member asks for that header with 403, because 401 would open the browser's own dialog. */
export function statusOf({ status, headers }) {
  return status === 403 && headers.get("WWW-Authenticate") === "Bearer" ? 401 : status;
}

/**
 * The way to a member, as {base, headers}. The page's own origin relays the request, unless the page hears the
 * member at its own address. For null, whichever member is behind the origin answers.
 */
export function routeTo(node, hasLogin = user() !== null) {
  if (node?.isDirect && isOwnOrigin(node.url)) return { base: HOME, headers: {} };
  if (node?.isDirect && mayGoDirect(node.url, hasLogin)) return { base: node.url, headers: {} };
  return { base: HOME, headers: node?.name ? { "X-Bellwether-Member": node.name } : {} };
}

export function isOwnOrigin(url) {
  const originOf = (address) => new URL(address).origin.replace(/\/\/localhost(?=:|$)/, "//127.0.0.1");
  return URL.canParse(url) && originOf(url) === originOf(location.origin);
}

/**
 * Whether the page may send requests to this advertised URL. A login never goes to a loopback address, because
 * behind a tunnel that is the user's machine instead of the member's.
 */
export function mayGoDirect(url, hasLogin = user() !== null) {
  return URL.canParse(url) && !(hasLogin && LOOPBACK.test(new URL(url).hostname));
}

/**
 * Asks a member, and resolves to {status, ok, text, json, headers, ms}; a member that does not
 * answer has status 0. `quiet` is for requests that the page makes by itself, and `anonymous` ones have no login.
 */
export async function ask(node, path, options = {}) {
  const { quiet = false, mayLogIn = true } = options;
  const started = performance.now();
  const reply = await send(node, path, options);
  if (reply.status === 401 && mayLogIn && !(quiet && declined) && (await logIn(node))) {
    return ask(node, path, { ...options, mayLogIn: false });
  }
  return { ...reply, ms: performance.now() - started };
}

async function send(node, path, options) {
  const { method = "GET", headers = {}, body, blob = false, keepalive = false, timeoutMs = TIMEOUT_MS } = options;
  const route = routeTo(node, !options.anonymous && user() !== null);
  const credentials = authorization(route.base + path, options.anonymous);
  try {
    const response = await fetch(route.base + path, {
      method,
      body,
      keepalive,
      headers: { ...credentials, ...headers, ...route.headers },
      cache: "no-store",
      signal: AbortSignal.timeout(timeoutMs),
    });
    const [status, ok] = [statusOf(response), response.ok];
    if (blob && ok) return { status, ok, blob: await response.blob(), headers: response.headers };
    const text = await response.text();
    return { status, ok, text, json: parse(text), headers: response.headers };
  } catch (error) {
    const text = error.name === "TimeoutError" ? "Timed out" : "No answer from the member";
    return { status: 0, ok: false, text, json: { error: text }, headers: new Headers() };
  }
}

/** Whether the member gave no answer, neither to the page nor to the member that relayed the request. */
export function isUnanswered({ status }) {
  return status === 0 || status === 502;
}

function parse(text) {
  try {
    return JSON.parse(text);
  } catch {
    return null;
  }
}

/** The headers of a request that goes on from this reply. Another cluster refuses it, because its revisions differ. */
export function sameCluster(reply) {
  const id = reply.headers.get("X-Bellwether-Cluster");
  return id ? { "X-Bellwether-Cluster": id } : {};
}

/** The parameter of the page of keys after this one, or null at the end. Not every key fits into `start`. */
export function nextPage({ next, cursor }) {
  if (cursor !== undefined) return { cursor };
  return next === undefined ? null : { start: next };
}

/** The options of a request that send this value as JSON. */
export function asJson(value) {
  return { headers: { "Content-Type": "application/json" }, body: JSON.stringify(value) };
}

/** For etcd's calls, which take and give JSON. */
export function call(node, path, body, options = {}) {
  return ask(node, path, { method: "POST", ...asJson(body), ...options });
}

/** Resolves to whether the user has logged in. */
export function logIn(node, { mayUseProxy = true } = {}) {
  login ??= askForLogin(node, mayUseProxy).finally(() => (login = null));
  return login;
}

/** A refused login counts as a wrong password, so the page never sends it again. */
async function tryProxyLogin() {
  if (isProxyAccepted === false || lastUser !== null) return false;
  const { ok, status } = await send(null, "/v1/members", { headers: { [LOGIN_HEADER]: "proxy" } });
  // An outage says nothing about the login.
  if (status !== 0 && status < 500) isProxyAccepted = ok;
  if (ok) dispatchEvent(new Event("bellwether-login"));
  return ok;
}

async function askForLogin(node, mayUseProxy) {
  if (mayUseProxy && (await tryProxyLogin())) return true;

  let text = "This cluster requires authentication. The login is valid until you close this tab.";
  for (;;) {
    const answer = await askFirst({
      title: "Log in",
      text,
      button: "Log in",
      fields: [
        { name: "name", label: "User", autocomplete: "username", value: user() ?? "" },
        { name: "password", label: "Password", type: "password", autocomplete: "current-password" },
      ],
    });
    declined = answer === null;
    if (declined) return false;
    logOut();
    // The password is a login, too. It is never relayed, because the relay itself requires a login.
    const authority = node?.isDirect && mayGoDirect(node.url, true) ? node : null;
    const reply = await call(authority, "/v3/auth/authenticate", answer, { mayLogIn: false });
    if (reply.ok && reply.json?.token) {
      sessionStorage.setItem(TOKEN, reply.json.token);
      sessionStorage.setItem(USER, answer.name);
      // Another user must not see what the previous one has read, or repeat that user's refused requests.
      if (lastUser !== null && lastUser !== answer.name) {
        location.reload();
        return false;
      }
      lastUser = answer.name;
      dispatchEvent(new Event("bellwether-login"));
      return true;
    }
    const isUnsure = reply.status === 503 && reply.json?.code === UNAVAILABLE;
    text = `Login failed: ${isUnsure ? MAYBE_WRONG : why(reply)}`;
  }
}

/** The reason of an error, in one or two sentences. */
export function why({ status, json, text }) {
  const said = json?.error ?? json?.message ?? (text || `status ${status}`);
  const hint = json?.hint;
  const refusal = [hint, said].find((words) => words?.startsWith("pages of "));
  if (status === 403 && refusal) return `Permission denied: ${refusal}.`;
  if (status === 403) return user() ? `Permission denied for user ${user()}.` : "Permission denied.";
  if (status === 401) return "Authentication required: log in first.";
  return !hint ? said : hint.toLowerCase().startsWith(said.toLowerCase()) ? hint : `${said}: ${hint}`;
}

/** The `curl` command that does the same, for any POSIX shell. */
export function curlLine(node, path, { method = "GET", headers = {}, body } = {}) {
  const quote = (text) => `'${text.replaceAll("'", `'\\''`)}'`;
  const route = routeTo(node);
  const parts = ["curl"];
  if (user()) parts.push("-u", quote(user()));
  if (method !== "GET") parts.push("-X", method);
  for (const [name, value] of Object.entries({ ...headers, ...route.headers })) {
    parts.push("-H", quote(`${name}: ${value}`));
  }
  // Long values belong into a file.
  if (body !== undefined) parts.push(body.length > 2000 ? "--data-binary @value" : `--data-raw ${quote(body)}`);
  return [...parts, quote(route.base + path)].join(" ");
}
