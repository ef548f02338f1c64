// Remembers which lessons this browser has finished, and which lesson is open in this tab.

const FINISHED = "bellwether.finished.";
const OPEN = "bellwether.lesson";

export function isFinished({ name }) {
  return localStorage.getItem(FINISHED + name) !== null;
}

export function noteFinished({ name }) {
  localStorage.setItem(FINISHED + name, "yes");
}

/** The name of the lesson that is open in this tab, or null. It outlasts a reload. */
export function lessonUnderWay() {
  return sessionStorage.getItem(OPEN);
}

/** `lesson` is null if none is under way. */
export function noteUnderWay(lesson) {
  if (lesson) sessionStorage.setItem(OPEN, lesson.name);
  else sessionStorage.removeItem(OPEN);
}
