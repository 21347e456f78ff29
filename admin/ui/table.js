// SPDX-License-Identifier: Apache-2.0
// A table that fetches its rows from the server one page at a time, and refreshes them periodically.
import { errorNote } from "./action.js";
import { get, rejected } from "./api.js";
import { h, many } from "./dom.js";
import { Filter } from "./filter.js";
import { remember } from "./place.js";

/** @typedef {import("./app.js").Context} Context */
/** @typedef {import("./dom.js").Child} Child */
/** @typedef {import("./filter.js").Values} Values */
/** The filter and the cursor with which a page of a listing was requested. @typedef {import("./filter.js").Applied & {after: string}} Asked */

/** The number of rows on a page. */
export const pageSize = 50;

/** Returns a note that says why the server has rejected a read. It rethrows any other error, so that the page is marked as out of date. @param {unknown} e @returns {HTMLElement} */
export function failed(e) {
  if (!rejected(e)) throw e;
  return errorNote(e);
}

/** Shows the total number of recipes in a listing. @param {import("./api.js").RecipePage} page @param {string} noun @param {string} [nouns] */
export const total = (page, noun, nouns) => h("p", { class: "fine" }, many(page.total, noun, nouns),
  !page.complete && !page.next && ". The tree is too large to search completely, so some may be missing.");

/**
 * Shows one page of a listing in an element, and keeps it up to date. The cursors are kept in history.state.
 * @template {{next?: string}} Answer
 * @param {HTMLElement} into
 * @param {Context} ctx
 * @param {object} of
 * @param {string} of.route
 * @param {Filter} [of.filter] is needed only if other parts of the page depend on the filter too
 * @param {Values | ((values: Values) => Values)} [of.query] are further query parameters, or a function that returns all of them for a filter, including the page's size
 * @param {(signal: AbortSignal) => Promise<Partial<Answer>>} [of.also] reads further fields for the answer
 * @param {string[] | ((answer: Answer, asked: Asked) => string[])} of.columns
 * @param {(answer: Answer, asked: Asked) => HTMLElement[]} of.rows
 * @param {(answer: Answer, asked: Asked) => Child | Child[]} of.summary is shown above the table
 * @param {string} of.empty is shown instead of the table if there are no rows
 * @param {(answer: Answer, asked: Asked) => Child | Child[]} [of.unmatched] explains why nothing matches the filter
 * @param {string} [of.missing] is shown in place of the server's message if nothing is at the route's path
 * @returns {{refresh: () => void, filter: (label: string) => HTMLElement}} filter creates a search box for the parameter match
 */
export function pagedTable(into, ctx, { route, filter = new Filter(ctx), query, also, columns, rows, summary, empty, unmatched, missing }) {
  /** The cursor at which each page starts, from the first page to the current one. @type {string[]} */
  let cursors = history.state?.cursors ?? [""];
  const turn = (/** @type {string[]} */ to) => {
    cursors = to;
    remember({}, { cursors });
  };
  const turnButton = (/** @type {string} */ label, /** @type {string[] | false} */ to) =>
    h("button", { "data-turn": label.toLowerCase(), "data-repeats": true, disabled: !to, onclick: () => { if (to) turn(to); refresh(); } }, label);

  const view = (/** @type {Answer} */ answer, /** @type {Asked} */ asked, /** @type {string[]} */ shown) => {
    const body = rows(answer, asked), { next } = answer, later = shown.length > 1, titles = Array.isArray(columns) ? columns : columns(answer, asked);
    return [
      h("div", { class: "summary" }, summary(answer, asked), h("span", { class: "space" }),
        (later || next) && h("nav", { class: "pager", "aria-label": "Pages" },
          turnButton("First", later && [""]), turnButton("Previous", later && shown.slice(0, -1)),
          h("span", { class: "fine" }, `Page ${shown.length}`), turnButton("Next", !!next && [...shown, next]))),
      body.length
        ? h("table", null, h("thead", null, h("tr", null, titles.map((title) => h("th", { scope: "col" }, title)))), h("tbody", null, body))
        : h("p", { class: "empty" }, later ? "This page is now empty." : Object.keys(asked.values).length ? unmatched?.(answer, asked) || "Nothing matches the filter." : empty),
    ];
  };

  filter.watch(() => turn([""]));
  const refresh = filter.follow(2000, into, ({ values, signal }) => {
    const shown = cursors, after = shown.at(-1) ?? "";
    const params = new URLSearchParams({ ...(typeof query === "function" ? query(values) : { ...query, ...values, limit: String(pageSize) }), ...(after && { after }) });
    return Promise.all([get(`${route}?${params}`, signal), also?.(signal)]).then(([answer, more]) => view({ ...answer, ...more }, { values, signal, after }, shown),
      (e) => (missing && e.code === "NoNode" ? h("p", { class: "note" }, missing) : failed(e)));
  }, () => h("p", { class: "empty", role: "status" }, "Loading…"));
  return { refresh, filter: (label) => filter.search("match", label) };
}
