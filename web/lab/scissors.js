// Cuts the links between members when the user draws a line across them.

import { svg } from "../shared/dom.js";

/** A shorter line cuts nothing. */
const MIN_LENGTH = 30;
/** A shorter way is a click, which belongs to the member below it. */
const CLICK_LENGTH = 8;

/** `linesNow()` returns {from, to, start, end} for each link; `cut(pairs)` gets the names of those that were crossed. */
export function makeScissors(picture, linesNow, cut) {
  const stroke = svg("line", { class: "stroke", visibility: "hidden" });
  picture.append(stroke);
  let begin = null;
  let isDrawing = false;

  const pointOf = (event) =>
    new DOMPoint(event.clientX, event.clientY).matrixTransform(picture.getScreenCTM().inverse());
  const draw = (point) => {
    for (const [name, value] of Object.entries({ x1: begin.x, y1: begin.y, x2: point.x, y2: point.y })) {
      stroke.setAttribute(name, value);
    }
  };
  picture.addEventListener("pointerdown", (event) => {
    begin = linesNow().length > 0 ? pointOf(event) : null;
  });
  picture.addEventListener("pointermove", (event) => {
    // The button was released outside the picture.
    if (event.buttons === 0) begin = null;
    if (!begin) return;
    const point = pointOf(event);
    if (!isDrawing && Math.hypot(point.x - begin.x, point.y - begin.y) < CLICK_LENGTH) return;
    if (!isDrawing) picture.setPointerCapture(event.pointerId);
    isDrawing = true;
    draw(point);
    stroke.setAttribute("visibility", "visible");
  });
  const end = (event) => {
    if (!begin) return;
    const [from, to] = [begin, pointOf(event)];
    begin = null;
    isDrawing = false;
    stroke.setAttribute("visibility", "hidden");
    if (event.type !== "pointerup" || Math.hypot(to.x - from.x, to.y - from.y) < MIN_LENGTH) return;
    const crossed = linesNow().filter((line) => doCross(from, to, line.start, line.end));
    if (crossed.length > 0) cut(crossed.map((line) => [line.from, line.to]));
  };
  picture.addEventListener("pointerup", end);
  picture.addEventListener("pointercancel", end);
}

/** Whether the way from a to b and that from c to d have a point in common. */
function doCross(a, b, c, d) {
  /** On which side of the line from p to q a point lies. */
  const side = (p, q, point) => Math.sign((q.x - p.x) * (point.y - p.y) - (q.y - p.y) * (point.x - p.x));
  return side(a, b, c) !== side(a, b, d) && side(c, d, a) !== side(c, d, b);
}
