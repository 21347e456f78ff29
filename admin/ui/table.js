// SPDX-License-Identifier: Apache-2.0
// A table that fetches its rows from the server one page at a time, and refreshes them periodically.
import { get } from "./api.js";
import { h, many, render } from "./dom.js";

/** @typedef {import("./app.js").Context} Context */
/** @typedef {import("./dom.js").Child} Child */

/** The number of rows on a page. */
export const pageSize = 50;

/** Returns an error message to show instead of outdated data after a request has failed. @param {unknown} e @param {Context} ctx @returns {HTMLElement | null} */
export const failed = (e, ctx) => (ctx.signal.aborted ? null : h("p", { class: "note bad" }, /** @type {Error} */ (e).message));

/** Shows the total number of recipes in a listing. @param {import("./api.js").RecipePage} page @param {string} noun @param {string} [nouns] */
export const total = (page, noun, nouns) => h("p", { class: "fine" }, many(page.total, noun, nouns),
  !page.complete && !page.next && ". The tree is too large to search completely, so some may be missing.");

/**
 * Shows one page of a listing in an element, and keeps it up to date.
 * @template {{next?: string}} Answer
 * @param {HTMLElement} into
 * @param {Context} ctx
 * @param {object} of
 * @param {string} of.route
 * @param {{[name: string]: string}} [of.query]
 * @param {string[]} of.columns
 * @param {(answer: Answer) => HTMLElement[]} of.rows
 * @param {(answer: Answer) => Child | Child[]} of.summary is shown above the table
 * @param {string} of.empty is shown instead of the table if there are no rows
 * @returns {{refresh: () => void, filter: (placeholder: string) => HTMLElement, choice: (name: string, label: string, options: string[][]) => HTMLElement}}
 *   filter creates a search box for the table, and choice creates a menu for a query parameter from pairs of a value and a label
 */
export function pagedTable(into, ctx, { route, query, columns, rows, summary, empty }) {
  /** The cursor at which each page starts, from the first page to the current one. */
  let cursors = [""];
  /** The query parameters that filter the listing. @type {Map<string, string>} */
  const filters = new Map();
  const address = () => `${route}?${new URLSearchParams({ ...query, limit: String(pageSize), after: cursors.at(-1) ?? "", ...Object.fromEntries(filters) })}`;
  const turn = (/** @type {string[]} */ to) => {
    cursors = to;
    refresh();
  };

  const show = (/** @type {Answer} */ answer) => {
    const body = rows(answer), { next } = answer, shown = cursors;
    render(into,
      h("div", { class: "summary" }, summary(answer), h("span", { class: "space" }),
        (shown.length > 1 || next) && h("nav", { class: "pager", "aria-label": "Pages" },
          h("button", { "data-turn": "first", disabled: shown.length === 1, onclick: () => turn([""]) }, "First"),
          h("button", { "data-turn": "previous", disabled: shown.length === 1, onclick: () => turn(shown.slice(0, -1)) }, "Previous"),
          h("span", { class: "fine" }, `Page ${shown.length}`),
          h("button", { "data-turn": "next", disabled: !next, onclick: () => next && turn([...shown, next]) }, "Next"))),
      body.length
        ? h("table", null, h("thead", null, h("tr", null, columns.map((title) => h("th", { scope: "col" }, title)))), h("tbody", null, body))
        : h("p", { class: "empty" }, filters.size ? "Nothing matches the filter." : shown.length > 1 ? "This page is now empty." : empty));
  };

  const refresh = ctx.every(2000, async () => {
    try {
      // The user may turn the page or type while a request is in flight.
      let asked, answer;
      do {
        asked = address();
        answer = await get(asked, ctx.signal);
      } while (asked !== address());
      show(answer);
    } catch (e) {
      render(into, failed(e, ctx));
    }
  });

  const narrow = (/** @type {string} */ name) => (/** @type {Event} */ ev) => {
    const { value } = /** @type {HTMLInputElement | HTMLSelectElement} */ (ev.target);
    if (value) filters.set(name, value);
    else filters.delete(name);
    turn([""]);
  };
  const filter = (/** @type {string} */ placeholder) => h("input", { type: "search", placeholder, "aria-label": "Filter", oninput: narrow("match") });
  const choice = (/** @type {string} */ name, /** @type {string} */ label, /** @type {string[][]} */ options) =>
    h("select", { name, "aria-label": label, onchange: narrow(name) }, options.map(([value, text]) => h("option", { value }, text)));
  return { refresh, filter, choice };
}
