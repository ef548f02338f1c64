// The arithmetic of line charts.

/** Lines are drawn in a box of this height, and stretched to the place there is. */
export const PLOT_HEIGHT = 100;

/**
 * The SVG path of values that are one unit apart, beginning at `left`.
 * A gap stays a gap: a line through it would show values that were never measured.
 */
export function linePath(values, scale, left = 0) {
  const segments = values.map((value, index) => {
    if (value === null) return "";
    const point = `${left + index} ${(PLOT_HEIGHT * (1 - value / scale)).toFixed(1)}`;
    // "h0" makes a single value visible as a dot.
    return index > 0 && values[index - 1] !== null ? `L${point}` : `M${point}h0`;
  });
  return segments.join("");
}

/** 1, 2 or 5 times a power of ten, so that the scale does not change with each new value. */
export function roundUp(value) {
  if (value <= 0) return 1;
  const power = 10 ** Math.floor(Math.log10(value));
  return [1, 2, 5, 10].find((step) => step * power >= value) * power;
}
