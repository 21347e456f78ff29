// SPDX-License-Identifier: Apache-2.0
// The user's place in the console, which the URL and the browser's history keep, and the unsaved edits that leaving it would lose.

/** Whether leaving would lose something. A string is the question to ask in place of the usual one. @typedef {boolean | string} Loss */

/** @type {Set<() => Loss>} */
const drafts = new Set();

/** The history entry of the page on the screen. */
let shown = { hash: location.hash, state: history.state };

const settle = () => { shown = { hash: location.hash, state: history.state }; };

/** Returns what leaving the page would lose. @returns {Loss} */
export const unsaved = () => [...drafts].map((changed) => changed()).find((loss) => loss) ?? false;

/** Until signal is aborted, leaving the page needs a confirmation whenever changed() reports a loss. @param {() => Loss} changed @param {AbortSignal} signal */
export function protect(changed, signal) {
  drafts.add(changed);
  signal.addEventListener("abort", () => drafts.delete(changed));
}

/** Asks whether to discard the user's edits if there are any, and returns false if the user wants to keep them. @param {Loss} [changed] */
export const mayDiscard = (changed = unsaved()) => !changed || confirm(changed === true ? "Discard your changes?" : changed);

/** Parses the URL fragment, which has the form #/PAGE/PATH?PARAMS. */
export function place() {
  const [, page = "", escaped = "", query = ""] = /^#\/?([^/?]*)([^?]*)(.*)$/.exec(location.hash) ?? [];
  let path = escaped;
  try {
    path = decodeURIComponent(escaped);
  } catch { /* a hand-typed % stands for itself */ }
  return { page, path, params: new URLSearchParams(query) };
}

/** Stores parameters in the URL, so that Reload and Back restore them. An empty value removes its parameter. @param {{[name: string]: string}} values @param {object} [state] becomes history.state */
export function remember(values, state = history.state) {
  const { params } = place();
  for (const [name, value] of Object.entries(values)) value ? params.set(name, value) : params.delete(name);
  history.replaceState(state, "", (location.hash.split("?")[0] || "#/") + (params.size ? `?${params}` : ""));
  settle();
}

/** Adds a history entry without calling onNavigate's callback. @param {string} hash */
export function visit(hash) {
  if (hash !== location.hash.split("?")[0]) history.pushState(null, "", hash);
  settle();
}

/** Calls fn when the user goes to another place. If the user prefers to keep unsaved edits, it restores the URL instead. @param {() => void} fn */
export function onNavigate(fn) {
  addEventListener("hashchange", () => {
    if (!mayDiscard()) return history.pushState(shown.state, "", shown.hash || "#/");
    settle();
    fn();
  });
  addEventListener("beforeunload", (ev) => {
    if (unsaved()) ev.preventDefault();
  });
}
