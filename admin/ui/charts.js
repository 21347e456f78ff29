// SPDX-License-Identifier: Apache-2.0
// The charts of the last two minutes, and the time series behind them.
import { h, render } from "./dom.js";

/** @typedef {{at: number, value: number | null}} Sample */

const longest = 120; // seconds

/** For how many seconds a sample counts as the current value, if the later samples have none. */
const current = 5;

/** A time series, with one sample for each poll of the member's status. */
export class Series {
  /** @param {string} title @param {(n: number) => string} write @param {string} about */
  constructor(title, write, about) {
    this.title = title;
    this.write = write;
    this.about = about;
    /** @type {Sample[]} */
    this.samples = [];
  }

  /** @param {number} at @param {number | null} value */
  add(at, value) {
    this.samples.push({ at, value });
    while (this.samples.length && this.samples[0].at < at - longest - 5) this.samples.shift();
  }

  /** The current value, or null if nothing has been measured recently. @returns {number | null} */
  get last() {
    const end = this.samples.at(-1)?.at ?? 0;
    return this.samples.findLast((s) => s.value !== null && s.at > end - current)?.value ?? null;
  }
}

/** Rounds n up to 1, 2 or 5 times a power of ten. @param {number} n */
function round(n) {
  const unit = 10 ** Math.floor(Math.log10(n));
  return [1, 2, 5, 10].map((k) => k * unit).find((k) => k >= n * 0.999) ?? n;
}

/**
 * Draws a series as a chart, by updating the contents of an existing element.
 * @param {HTMLElement} into
 * @param {Series} series
 */
export function draw(into, series) {
  const width = Math.max(into.clientWidth, 200), height = 132, top = 8, bottom = 20, right = 58;
  const seen = series.samples.filter((s) => s.value !== null);
  const end = series.samples.at(-1)?.at ?? 0, span = Math.min(Math.max(Math.ceil((end - (series.samples[0]?.at ?? 0)) / 10) * 10, 20), longest);
  const most = round(Math.max(...seen.map((s) => /** @type {number} */ (s.value)), 0) || 1);
  const x = (/** @type {number} */ at) => ((width - right) * (at - end + span)) / span;
  const y = (/** @type {number} */ v) => top + (height - top - bottom) * (1 - v / most);
  /** @type {string[]} */
  const runs = [];
  /** The samples that have no neighbour to draw a line to. @type {SVGElement[]} */
  const points = [];
  let run = "", from = 0, to = 0, level = 0;
  const close = () => {
    if (run && from === to) points.push(h("circle", { class: "point", cx: to.toFixed(1), cy: level.toFixed(1), r: 2.5 }));
    else if (run) runs.push(run, `${run}L${to.toFixed(1)} ${y(0)}L${from.toFixed(1)} ${y(0)}Z`);
    run = "";
  };
  for (const s of series.samples) {
    if (s.value === null || x(s.at) < -20) {
      close();
      continue;
    }
    if (!run) from = x(s.at);
    to = x(s.at);
    level = y(s.value);
    run += `${run ? "L" : "M"}${to.toFixed(1)} ${level.toFixed(1)}`;
  }
  close();
  const lines = [0, most / 2, most].map((v) => [
    h("line", { class: "grid", x1: 0, x2: width - right, y1: y(v), y2: y(v) }),
    h("text", { x: width - right + 6, y: y(v) + 4 }, series.write(v)),
  ]);
  const times = [span, span / 2].map((ago) => h("text", { x: Math.max(x(end - ago), 0), y: height - 4, "text-anchor": ago === span ? "start" : "middle" }, `${ago} s ago`));
  const mark = h("g", { class: "mark", "data-own": true });
  const move = (/** @type {PointerEvent} */ ev) => {
    const at = end - span + (ev.offsetX * span) / (width - right);
    const near = seen.reduce((a, b) => (Math.abs(b.at - at) < Math.abs(a.at - at) ? b : a), seen[0]);
    const g = into.querySelector(".mark");
    if (!near || !g) return;
    const px = x(near.at), value = /** @type {number} */ (near.value);
    g.replaceChildren(
      h("line", { x1: px, x2: px, y1: top, y2: y(0) }), h("circle", { cx: px, cy: y(value), r: 3.5 }),
      h("text", { x: Math.min(Math.max(px, 30), width - right - 30), y: height - 4, "text-anchor": "middle" }, `${series.write(value)}, ${Math.round(end - near.at)} s ago`));
    into.classList.add("pointed");
  };
  const leave = () => {
    into.querySelector(".mark")?.replaceChildren();
    into.classList.remove("pointed");
  };
  render(into, h("svg", { width, height, viewBox: `0 0 ${width} ${height}`, role: "img", "aria-label": `${series.title}: ${series.last === null ? "nothing recently" : series.write(series.last)}`, onpointermove: move, onpointerleave: leave },
    ...lines.flat(), ...times.map((t) => (t.classList.add("time"), t)),
    runs.map((d, i) => h("path", { d, class: i % 2 ? "area" : "curve" })), h("g", null, points), mark));
}
