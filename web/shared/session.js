// The login of this tab: its user, its token, and whether the page may show anything.
//
// The token is in sessionStorage, which a duplicated tab copies. A logout therefore leaves a new mark in localStorage,
// which all tabs share, and a token counts only together with the mark that was there at its login. Unlike a message,
// the mark also reaches a tab that was asleep or closed at the time.

const TOKEN = "bellwether.token";
const USER = "bellwether.user";
const LOGOUT = "bellwether.logout";

/** The user whose data the page may have read, even after the login has ended. */
let owner = user();
let locked = false;

export function token() {
  const stored = sessionStorage.getItem(TOKEN);
  return stored && markIn(sessionStorage) === markIn(localStorage) ? stored : null;
}

function markIn(storage) {
  return storage.getItem(LOGOUT) ?? "";
}

export function user() {
  return token() && sessionStorage.getItem(USER);
}

export function lastUser() {
  return owner;
}

/** Whether another user has logged in, so that the page is about to reload. */
export function isHandedOver() {
  return user() !== null && user() !== owner;
}

/** Whether the screens are hidden until the next login. They keep what the user has typed. */
export function isLocked() {
  return locked;
}

export function lock() {
  sessionStorage.removeItem(TOKEN);
  if (locked) return;
  locked = true;
  dispatchEvent(new Event("bellwether-locked"));
}

export function unlock() {
  locked = false;
  dispatchEvent(new Event("bellwether-login"));
}

/** Returns whether the page goes on. Another user gets a new page, without the previous one's data and requests. */
export function beginSession(name, newToken) {
  const isOther = owner !== null && owner !== name;
  if (isOther) lock();
  sessionStorage.setItem(USER, name);
  sessionStorage.setItem(LOGOUT, markIn(localStorage));
  setToken(newToken);
  if (isOther) {
    location.reload();
    return false;
  }
  owner = name;
  unlock();
  return true;
}

export function setToken(newToken) {
  sessionStorage.setItem(TOKEN, newToken);
}

export function logOut() {
  localStorage.setItem(LOGOUT, String(Math.random()));
  leave();
}

/** Reloading discards what the user has read. An unsaved edit can stop it, so the screens are hidden first. */
function leave() {
  lock();
  location.reload();
}

// The browser's Back can bring a page back as it was, without the events that it has missed.
for (const event of ["storage", "pageshow"]) {
  addEventListener(event, () => sessionStorage.getItem(TOKEN) && !token() && leave());
}
