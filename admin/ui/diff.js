// SPDX-License-Identifier: Apache-2.0
// Shows how a text has changed.
import { count, h, many } from "./dom.js";

/** A text that both versions have, followed by what was removed and added after it. @typedef {{same: string, removed: string, added: string}} Part */

/** How many characters in a row must be equal to separate two changes, and how many are shown on each side of a change. */
const anchorLength = 64, context = 80;

/** How many characters of a removed text are shown. An added text is never cut. */
const shownRemoved = 1000;

/** Matches a character that may be part of a word. A change is widened to whole words, by at most longestWord characters. */
const letter = /[\w\x80-\uffff]/, longestWord = 20;

/** Returns the position of text in within that is nearest to position i, or -1. @param {string} within @param {string} text @param {number} i */
function nearest(within, text, i) {
  const before = within.lastIndexOf(text, i), after = within.indexOf(text, i);
  return after < 0 || (before >= 0 && i - before < after - i) ? before : after;
}

/** Compares two texts. The result has all differences, although they may not be the smallest possible ones. @param {string} before @param {string} after @returns {Part[]} */
function compare(before, after) {
  const parts = [{ same: "", removed: "", added: "" }];
  const keep = (/** @type {string} */ text) => { parts[parts.length - 1].same += text; };
  const split = (/** @type {string} */ a, /** @type {string} */ b) => {
    if (a === b) return keep(a);
    const shorter = Math.min(a.length, b.length);
    let head = 0, tail = 0;
    while (head < shorter && a[head] === b[head]) head++;
    while (tail < shorter - head && a.at(-1 - tail) === b.at(-1 - tail)) tail++;
    const wordAt = (/** @type {number} */ i) => letter.test(a.at(i) ?? "") || letter.test(b.at(i) ?? "");
    for (let n = 0; n < longestWord && head > 0 && wordAt(head) && wordAt(head - 1); n++) head--;
    for (let n = 0; n < longestWord && tail > 0 && wordAt(-1 - tail) && wordAt(-tail); n++) tail--;
    const removed = a.slice(head, a.length - tail), added = b.slice(head, b.length - tail);
    keep(a.slice(0, head));
    const anchor = [4, 2, 6, 1, 7].map((eighths) => Math.floor((removed.length * eighths) / 8)).filter((i) => i + anchorLength <= removed.length)
      .map((i) => ({ i, j: nearest(added, removed.slice(i, i + anchorLength), i) })).find(({ j }) => j >= 0);
    if (anchor) {
      split(removed.slice(0, anchor.i), added.slice(0, anchor.j));
      keep(removed.slice(anchor.i, anchor.i + anchorLength));
      split(removed.slice(anchor.i + anchorLength), added.slice(anchor.j + anchorLength));
    } else {
      Object.assign(parts[parts.length - 1], { removed, added });
      parts.push({ same: "", removed: "", added: "" });
    }
    keep(a.slice(a.length - tail));
  };
  split(before, after);
  return parts;
}

/** Shows the changes that lead from before to after, each with the text around it. @param {string} title @param {string} before @param {string} after */
export function changes(title, before, after) {
  const parts = compare(before, after), last = parts.length - 1;
  const gap = (/** @type {string} */ text) => h("span", { class: "fine gap" }, text);
  return h("div", null, h("h3", null, `${title} · ${many(last, "change")}`), h("pre", { tabindex: 0 }, parts.flatMap(({ same, removed, added }, i) => {
    const from = i > 0 ? context : 0, to = same.length - (i < last ? context : 0);
    return [
      ...(to - from > context ? [same.slice(0, from), gap(`${count(to - from)} characters are the same, and are not shown`), same.slice(to)] : [same]),
      removed && h("del", null, removed.slice(0, shownRemoved)),
      removed.length > shownRemoved && gap(`and ${many(removed.length - shownRemoved, "more character")} removed`),
      added && h("ins", null, added),
    ];
  })));
}
