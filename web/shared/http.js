// Sends requests to members, logs in when a member requires it, and explains errors.
// A request names a member of cluster.js, never a URL, so that only routeTo() decides where a login is sent.

import { askFirst } from "./dialog.js";
import { beginSession, lastUser, lock, token, unlock, user } from "./session.js";

/** The URL of the page, without its last slash. A proxy may serve it below a path. */
export const HOME = location.origin + location.pathname.replace(/\/(ui\/index\.html|[^/]*)$/, "");

const LOGIN_HEADER = "X-Bellwether-Authorization";

/** The longest silence. It is longer than any member takes to reply that the outcome is unknown. */
const TIMEOUT_MS = 20_000;

/** Names under which the browser reaches its own machine. URL has already normalised the spelling of addresses. */
const LOOPBACK = /^((.+\.)?localhost\.?|127(\.\d+){3}|0\.0\.0\.0|\[::1?\]|\[::ffff:7f[\da-f:]+\])$/;

/** gRPC's code, with which a member without a leader refuses a password that it does not know. */
const UNAVAILABLE = 14;
const MAYBE_WRONG = "the user or the password is wrong, or this member is starting or has missed their last change.";

/** etcd's calls refuse a token from before a change of the password with status 400 and this text. */
const OLD_TOKEN = "etcdserver: revision of auth store is old";
/** etcd's calls say this to a login by certificate, which they do not accept in JSON. */
const NO_USER = "etcdserver: user name is empty";

/** One login dialog at a time, however many requests were refused. */
let login = null;
/** The user has closed the dialog. After that, only requests of the user open it again. */
let declined = false;
/** Whether the members accept a login that a proxy adds. Null until the page has tried it. */
let isProxyAccepted = null;
/** Whether a call was refused for lack of a login with a password. */
let isPasswordMissed = false;

export function hasProxyLogin() {
  return isProxyAccepted === true;
}

export function needsPassword() {
  return isPasswordMissed;
}

/** The header with the login. At the page's own origin, the browser may need `Authorization` for a proxy. */
export function authorization(url, isAnonymous = false) {
  const bearer = !isAnonymous && token() && `Bearer ${token()}`;
  const fallback = isProxyAccepted && !isAnonymous ? "proxy" : "none";
  if (url.startsWith(`${HOME}/`)) return { [LOGIN_HEADER]: bearer || fallback };
  return bearer ? { Authorization: bearer } : {};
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
  return URL.canParse(url) && !(hasLogin && isLoopback(url));
}

export function isLoopback(url) {
  return LOOPBACK.test(new URL(url).hostname);
}

/**
 * Asks a member, and resolves to {status, ok, text, json, headers, ms}; a member that does not
 * answer has status 0. `quiet` is for requests that the page makes by itself, and `anonymous` ones have no login.
 * With `onProgress(received, total)`, a success has a `blob` instead of a text.
 */
export async function ask(node, path, options = {}) {
  const { quiet = false, mayLogIn = true } = options;
  const [started, used] = [performance.now(), token()];
  const reply = await send(node, path, options);
  if (reply.status === 401 && mayLogIn && (await replaceLogin(used, node, quiet))) {
    return ask(node, path, { ...options, mayLogIn: false });
  }
  return { ...reply, ms: performance.now() - started };
}

async function send(node, path, options) {
  const { method = "GET", headers = {}, body, onProgress, keepalive = false, timeoutMs = TIMEOUT_MS } = options;
  const route = routeTo(node, !options.anonymous && user() !== null);
  const credentials = authorization(route.base + path, options.anonymous);
  const silence = new AbortController();
  let alarm = null;
  const restartAlarm = () => {
    clearTimeout(alarm);
    alarm = setTimeout(() => silence.abort(), timeoutMs);
  };
  try {
    restartAlarm();
    const response = await fetch(route.base + path, {
      method,
      body,
      keepalive,
      headers: { ...credentials, ...headers, ...route.headers },
      cache: "no-store",
      signal: silence.signal,
    });
    const head = { status: statusOf(response), ok: response.ok, headers: response.headers };
    restartAlarm();
    if (onProgress && head.ok) return { ...head, blob: await readBlob(response, restartAlarm, onProgress) };
    const text = await response.text();
    const json = parse(text);
    isPasswordMissed ||= !head.ok && json?.error === NO_USER;
    return { ...head, text, json, ...(!head.ok && json?.error === OLD_TOKEN && { status: 401 }) };
  } catch {
    const text = silence.signal.aborted ? "Timed out" : "No answer from the member";
    return { status: 0, ok: false, text, json: { error: text }, headers: new Headers() };
  } finally {
    clearTimeout(alarm);
  }
}

async function readBlob(response, onPart, onProgress) {
  const [reader, total] = [response.body.getReader(), Number(response.headers.get("Content-Length"))];
  const parts = [];
  for (let received = 0; ; ) {
    onProgress(received, total);
    const { done, value } = await reader.read();
    if (done) return new Blob(parts);
    onPart();
    received += value.length;
    // The browser can move a blob to its disk, but not an array.
    parts.push(new Blob([value]));
  }
}

/** Whether the member gave no answer, neither to the page nor to the member that relayed the request. */
export function isUnanswered({ status }) {
  return status === 0 || status === 502;
}

/** Whether the same request may succeed later. */
export function mayPass({ status }) {
  return status === 0 || status >= 429;
}

/** Whether a write that has failed may still take effect. Only a definite refusal rules that out. */
export function isInDoubt({ status, json, repeatsDoubt = false }) {
  const isRefused = json?.outcome ? json.outcome === "not_applied" : status >= 400 && status < 500;
  return repeatsDoubt || !isRefused;
}

/** What became of a write that has failed, as in "The key may have been saved: Timed out". */
export function failure(reply, subject, done) {
  return `${subject} ${isInDoubt(reply) ? "may have been" : "was not"} ${done}: ${why(reply)}`;
}

/** Returns the reply to a read, or throws its reason, as an error with its `status`. */
export function expectOk(reply, context = "") {
  if (reply.ok) return reply;
  throw Object.assign(new Error(context ? `${context}: ${why(reply)}` : why(reply)), { status: reply.status });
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

/** A member has refused the token `used`, which may be null. Resolves to whether the page has a better login now. */
export async function replaceLogin(used, node, quiet) {
  // The refusal may be older than the last login or renewal.
  if (token() !== null && token() !== used) return true;
  if (quiet && declined) {
    lock();
    return false;
  }
  return logIn(node, { isRequired: true });
}

/** Resolves to whether the user has logged in. A user who has the login of a proxy may choose another one. */
export function logIn(node, { isRequired = false } = {}) {
  login ??= askForLogin(node, isRequired).finally(() => (login = null));
  return login;
}

/** A refused login counts as a wrong password, so the page never sends it again. */
async function tryProxyLogin() {
  if (isProxyAccepted === false || lastUser() !== null) return false;
  const { ok, status } = await send(null, "/v1/members", { headers: { [LOGIN_HEADER]: "proxy" } });
  // An outage says nothing about the login.
  if (status !== 0 && status < 500) isProxyAccepted = ok;
  if (ok) unlock();
  return ok;
}

async function askForLogin(node, isRequired) {
  if (isRequired && (await tryProxyLogin())) return true;
  if (isRequired) lock();

  const isLoggedIn = await askFirst({
    title: "Log in",
    isLogin: true,
    text: lastUser() ? "Your login has ended. Log in again to continue." : "This cluster requires authentication.",
    button: "Log in",
    fields: [
      { name: "name", label: "User", autocomplete: "username", value: lastUser() ?? "" },
      { name: "password", label: "Password", type: "password", autocomplete: "current-password" },
    ],
    submit: async (answers) => {
      // The password is a login, too. It is never relayed, because the relay itself requires a login.
      const authority = node?.isDirect && mayGoDirect(node.url, true) ? node : null;
      const reply = await call(authority, "/v3/auth/authenticate", answers, { mayLogIn: false });
      if (reply.ok && reply.json?.token) return beginSession(answers.name, reply.json.token);
      const isUnsure = reply.status === 503 && reply.json?.code === UNAVAILABLE;
      throw new Error(`Login failed: ${isUnsure ? MAYBE_WRONG : why(reply)}`);
    },
  });
  declined = !isLoggedIn;
  return !declined;
}

/** The reason of an error, in one or two sentences. */
export function why({ status, json, text }) {
  const words = [json?.error, json?.message].find((field) => field && typeof field === "string");
  // A proxy answers with a page of HTML, or with JSON of its own.
  const plain = /^[^<{[]{1,200}$/.test(text ?? "") ? text.trim() : `the server answered with status ${status}`;
  const said = (words ?? plain).replace(/^etcdserver: (mvcc: )?/, "");
  const hint = json?.hint;
  const refusal = [hint, said].find((one) => one?.startsWith("pages of "));
  if (status === 403 && refusal) return `Permission denied: ${refusal}.`;
  if (status === 403) return user() ? `Permission denied for user ${user()}.` : "Permission denied.";
  if (words === NO_USER) return "this needs a login with a password, not a certificate. Choose Log in.";
  if (status === 401) return "Authentication required: log in first.";
  const whole = !hint ? said : hint.toLowerCase().startsWith(said.toLowerCase()) ? hint : `${said}: ${hint}`;
  // Members mark commands and names as in Markdown.
  return whole.replace(/(?<=^|\s)`([^`]+)`/g, '"$1"');
}
