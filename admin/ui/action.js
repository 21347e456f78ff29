// SPDX-License-Identifier: Apache-2.0
// Dialogs and messages. Every action runs through confirmAction or attempt, which show that it is pending, and then its outcome.
import { h, keepFocus, render } from "./dom.js";
import { mayDiscard, protect } from "./place.js";

/** @typedef {import("./dom.js").Child} Child */
/** What an action tells the user when it has ended. A warning stays until it is dismissed. @typedef {string | {warning: string} | void} Outcome */

// The first click of a double click can move another button under the pointer, or raise a warning that the second click would confirm.
// Every button therefore ignores a repeated click, unless it has data-repeats because it changes only what is shown. Holding down Enter is treated alike.
for (const type of /** @type {const} */ (["click", "keydown"])) {
  document.addEventListener(type, (ev) => {
    const repeated = ev instanceof KeyboardEvent ? ev.repeat && ev.key === "Enter" : ev.detail > 1;
    if (!repeated || !/** @type {Element} */ (ev.target).closest(type === "click" ? "button:not([data-repeats])" : "button:not([data-repeats]), input")) return;
    ev.preventDefault();
    ev.stopPropagation();
  }, { capture: true });
}

/** Returns the outcome of a request that succeeded, with the server's warning if there is one. @param {string} done @param {{warning?: string} | null} answer @returns {Outcome} */
export const outcomeOf = (done, answer) => (answer?.warning ? { warning: `${done} But ${answer.warning}.` } : done);

/** @param {string} kind @param {...Child} content @returns {HTMLElement} */
function toast(kind, ...content) {
  const el = h("div", { class: `toast ${kind}`, role: kind === "bad" ? "alert" : "status" }, ...content);
  document.getElementById("toasts")?.append(el);
  return el;
}

const clearOutcomes = () => document.querySelectorAll(".toast:not(.pending)").forEach((el) => el.remove());

/** Shows an outcome in place of the previous one. @param {Outcome} outcome */
export function say(outcome) {
  if (!outcome) return;
  clearOutcomes();
  if (typeof outcome === "string") {
    const el = toast("done", outcome);
    setTimeout(() => el.remove(), 3000 + 50 * outcome.length);
  } else {
    toast("bad", h("span", null, outcome.warning), h("button", { class: "quiet", onclick: clearOutcomes }, "Dismiss"));
  }
}

/** The pending texts of attempt's running actions. @type {Set<string>} */
const running = new Set();

/** Runs an action that has no dialog. It does nothing while the same action is still running. @param {string} pending is shown in the meantime @param {() => Promise<Outcome>} run */
export async function attempt(pending, run) {
  if (running.has(pending)) return;
  running.add(pending);
  const el = toast("pending", pending);
  try {
    say(await run());
  } catch (e) {
    const { name, message } = /** @type {Error} */ (e);
    if (name !== "AbortError") say({ warning: message }); // a read is aborted when the user leaves its page
  }
  el.remove();
  running.delete(pending);
}

/**
 * Reads what a dialog has to show, and then opens the dialog. It does nothing more if the read fails or is aborted.
 * @template T
 * @param {string} pending is shown during the read @param {() => Promise<T>} load @param {(loaded: T) => Promise<boolean> | void} open
 */
export async function prepare(pending, load, open) {
  /** @type {Promise<boolean> | void} */
  let acted = undefined;
  await attempt(pending, async () => { acted = open(await load()); });
  return acted;
}

/** Returns the note for a form's pending request. @param {string} text */
export const pendingNote = (text) => h("p", { class: "note pending", role: "status" }, text);

/** Returns a note that says why a form's request has failed. @param {unknown} e */
export const errorNote = (e) => h("p", { class: "note bad", role: "alert" }, /** @type {Error} */ (e).message);

/**
 * Shows a modal dialog, and runs an action when the user confirms it. The dialog stays open until the action has succeeded, so the user can correct it or try again.
 * If the user closes the dialog while the action is pending, the outcome is shown as a message.
 * @param {object} of
 * @param {string} of.title
 * @param {Child[]} of.body
 * @param {string} of.label is the text of the button that confirms
 * @param {boolean} [of.danger]
 * @param {{label: string, onclick: () => void}} [of.other] is a further button, which closes the dialog
 * @param {(progress: (text: string) => void) => Promise<Outcome>} of.run throws an error to keep the dialog open
 * @returns {Promise<boolean>} whether the action has succeeded
 */
export function confirmAction({ title, body, label, danger, other, run }) {
  const fields = h("fieldset", null, body), state = h("div", { class: "progress" }), closed = new AbortController();
  const typed = () => JSON.stringify([...fields.querySelectorAll("input, textarea")].map((field) => field.value));
  const blank = typed();
  /** The action, while it is pending. @type {Promise<boolean> | null} */
  let pending = null;
  let succeeded = false;
  const changed = () => !pending && !succeeded && !!fields.querySelector("textarea") && typed() !== blank;

  const perform = async () => {
    const progress = (/** @type {string} */ text) => render(state, pendingNote(text));
    progress("Waiting for the ensemble…");
    try {
      say(await run(progress));
      succeeded = true;
      box.close();
    } catch (e) {
      if (box.open) render(state, errorNote(e));
      else say({ warning: `${title.replace(/\?$/, "")}: ${/** @type {Error} */ (e).message}` });
      state.scrollIntoView({ block: "nearest" });
    }
    return succeeded;
  };
  const busy = (/** @type {boolean} */ on) => {
    if (on) yes.focus(); // a field loses the focus when it is disabled
    fields.disabled = on;
    yes.ariaDisabled = String(on);
    no.textContent = on ? "Close" : "Cancel"; // a request that was sent cannot be canceled
  };
  const submit = async (/** @type {Event} */ ev) => {
    ev.preventDefault();
    if (pending) return;
    busy(true);
    await (pending = perform());
    pending = null;
    busy(false);
  };
  const cancel = (/** @type {Event} */ ev) => {
    ev.preventDefault();
    if (mayDiscard(changed())) box.close();
  };

  // Only yes may be a submit button: Enter in a field clicks the first submit button.
  const no = h("button", { type: "button", onclick: cancel }, "Cancel"), yes = h("button", { class: danger ? "danger" : "main" }, label);
  // A browser may ignore preventDefault for the cancel event, but not for Escape.
  const box = h("dialog", { "aria-label": title, oncancel: cancel, onkeydown: (/** @type {KeyboardEvent} */ ev) => { if (ev.key === "Escape") cancel(ev); } },
    h("form", { onsubmit: submit }, h("h2", null, title), fields, state,
      h("div", { class: "buttons" }, no, other && h("button", { type: "button", "data-other": true, onclick: () => { other.onclick(); box.close(); } }, other.label), yes)));
  protect(changed, closed.signal);
  clearOutcomes();
  const refocus = keepFocus(); // the button that has opened the dialog may be gone when it closes
  document.body.append(box);
  box.showModal();
  const first = fields.querySelector("input, textarea");
  (first ?? (danger ? no : yes)).focus();
  first?.select();
  return new Promise((done) => box.addEventListener("close", async () => {
    closed.abort();
    box.remove();
    refocus();
    const el = pending && !succeeded && toast("pending", `${label}: waiting for the ensemble…`);
    done(await (pending ?? succeeded));
    if (el) el.remove();
  }));
}

export const closeDialogs = () => document.querySelectorAll("dialog").forEach((box) => box.close());
