// SPDX-License-Identifier: Apache-2.0
// The filter of a page, which has only this owner. The fields and the URL show it, and whatever depends on it is loaded through follow.
// A change therefore removes all rows and buttons of the old filter before the user can click again, and aborts the reads that would have led to a dialog.
import { h, render } from "./dom.js";
import { place, remember } from "./place.js";

/** @typedef {import("./dom.js").Child} Child */
/** The query parameters that filter a listing. None of them is empty. @typedef {Readonly<{[name: string]: string}>} Values */
/** One state of the filter. Its signal is aborted as soon as the screen shows another filter or another page. @typedef {{values: Values, signal: AbortSignal}} Applied */

export class Filter {
  #ctx;
  /** @type {Values} */
  #values = {};
  #changed = new AbortController();
  /** @type {(HTMLInputElement | HTMLSelectElement)[]} */
  #fields = [];
  /** @type {(() => void)[]} */
  #watchers = [];

  /** @param {import("./app.js").Context} ctx */
  constructor(ctx) {
    this.#ctx = ctx;
    ctx.signal.addEventListener("abort", () => this.#changed.abort());
  }

  /** The filter that is on the screen. @returns {Applied} */
  get applied() {
    return { values: this.#values, signal: this.#changed.signal };
  }

  /** Changes one parameter, and its field. An empty value removes the parameter. @param {string} name @param {string} value */
  set(name, value) {
    for (const field of this.#fields) if (field.name === name) field.value = value;
    this.#change(name, value);
  }

  /** Calls fn whenever the filter has changed. @param {() => void} fn */
  watch(fn) {
    this.#watchers.push(fn);
  }

  /**
   * Shows what load returns for the current filter, and reloads it every ms milliseconds and after each change.
   * @param {number} ms @param {Element} into @param {(applied: Applied) => Promise<Child | Child[]>} load
   * @param {() => Child} [pending] returns what to show from a change until load has returned
   * @returns {() => void} triggers an immediate reload
   */
  follow(ms, into, load, pending) {
    const refresh = this.#ctx.every(ms, async () => {
      const { applied } = this;
      try {
        const view = await load(applied);
        if (!applied.signal.aborted) render(into, view);
      } catch (e) {
        if (!applied.signal.aborted) throw e;
      }
    });
    this.watch(() => {
      render(into, pending?.());
      refresh();
    });
    return refresh;
  }

  /** Creates a search box for a parameter. @param {string} name @param {string} label @param {(typed: string) => string} [clean] turns the user's text into the value */
  search(name, label, clean = (typed) => typed) {
    const box = h("input", { type: "search", name, placeholder: label, "aria-label": label, autocapitalize: "off", spellcheck: "false" });
    box.onchange = () => { box.value = this.#values[name] ?? ""; }; // not while typing, because a space may be followed by more text
    return this.#bind(box, place().params.get(name) ?? "", clean);
  }

  /** Creates a menu for a parameter. @param {string} name @param {string} label @param {string[][]} options pairs of a value and a label, of which the first has the value "" */
  choice(name, label, options) {
    const menu = h("select", { name, "aria-label": label }, options.map(([value, text]) => h("option", { value }, text)));
    return this.#bind(menu, options.find(([value]) => value === place().params.get(name))?.[0] ?? "", (value) => value);
  }

  /** @param {HTMLInputElement | HTMLSelectElement} field @param {string} value @param {(typed: string) => string} clean */
  #bind(field, value, clean) {
    this.#fields.push(field);
    this.#store(field.name, value); // not the field's value, which would lack any line breaks
    field.value = value;
    field.oninput = () => this.#change(field.name, clean(field.value));
    return field;
  }

  /** @param {string} name @param {string} value */
  #store(name, value) {
    this.#values = Object.fromEntries(Object.entries({ ...this.#values, [name]: value }).filter(([, v]) => v));
  }

  /** @param {string} name @param {string} value */
  #change(name, value) {
    if (value === (this.#values[name] ?? "")) return;
    this.#store(name, value);
    this.#changed.abort();
    this.#changed = new AbortController();
    remember({ [name]: value });
    for (const fn of this.#watchers) fn();
  }
}
