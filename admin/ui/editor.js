// SPDX-License-Identifier: Apache-2.0
// The editor for a znode's data. Saving checks that the znode has not changed in the meantime.
import { confirmAction, errorNote, pendingNote, say } from "./action.js";
import { advise, at, call, get } from "./api.js";
import { parse, raw } from "./data.js";
import { changes } from "./diff.js";
import { h, invisible, moment, render } from "./dom.js";
import { mayDiscard, protect } from "./place.js";

/** @typedef {import("./api.js").Znode} Znode */

/** Returns the hexadecimal digits of each byte. @param {Uint8Array} data */
const digits = (data) => [...data].map((b) => b.toString(16).padStart(2, "0"));

/** Shows side by side how the other writer and the user have changed the znode that the user had opened. @param {Znode} opened @param {Znode} theirs @param {Uint8Array} mine @param {boolean} binary */
function sides(opened, theirs, mine, binary) {
  const [before, current, yours] = [raw(opened), raw(theirs), mine].map((data) => (binary ? digits(data).join(" ") : new TextDecoder("utf-8", { ignoreBOM: true }).decode(data)));
  return h("div", { class: "sides" }, changes("Current", before, current), changes("Yours", before, yours));
}

/**
 * Lets the user edit the data of z, until the user saves or cancels, or signal is aborted.
 * @param {HTMLElement} into is empty again afterwards
 * @param {Znode} z
 * @param {string} view one of the views of z
 * @param {AbortSignal} signal
 * @returns {Promise<Znode | null>} a newer state of z, if the editor has read one
 */
export function editor(into, z, view, signal) {
  // A textarea converts all line endings to LF. Data that uses CRLF throughout is converted back on saving. Data with mixed line endings or invisible characters is edited as hex instead.
  const crlf = z.data.includes("\r");
  if ((crlf && /\r(?!\n)|(?<!\r)\n/.test(z.data)) || z.data.search(invisible) >= 0) view = "hex";
  const start = view === "hex" ? digits(raw(z)).map((pair, i) => pair + (i % 16 === 15 ? "\n" : " ")).join("").trim() : z.data.replaceAll("\r", "");
  const area = h("textarea", { value: start, spellcheck: "false", "aria-label": "Data", rows: Math.min(Math.max(start.split("\n").length + 1, 6), 24) });
  const state = h("div", { class: "progress" }), closed = new AbortController();
  /** @type {Znode | null} */
  let newest = null;
  let writing = 0;
  const changed = () => (writing ? "Your changes are being saved, which cannot be canceled. Close the editor without waiting for the outcome?" : area.value !== start);
  const cancel = () => mayDiscard(changed()) && closed.abort(), no = h("button", { onclick: cancel }, "Cancel");
  const countWrite = (/** @type {number} */ n) => { no.textContent = (writing += n) ? "Close" : "Cancel"; };

  /** Writes body if the znode still has the given ETag. Otherwise it returns the current znode, unless its data equals body. @param {Uint8Array<ArrayBuffer>} body @param {string} match */
  const write = async (body, match) => {
    countWrite(1);
    try {
      /** @type {Znode | null} */
      const theirs = await call("PUT", at(z.path), { body, match }).then(() => null, (e) => (e.status === 412 ? get(at(z.path)) : Promise.reject(e)))
        .catch(advise({ NoNode: () => "Nothing was saved, because the znode has been deleted. To keep your text, copy it, and create the znode again with “New child” on its parent." }));
      const data = theirs ? raw(theirs) : body;
      if (data.length !== body.length || data.some((b, i) => b !== body[i])) return theirs; // the same data comes from an earlier try whose outcome was unknown
      newest = await get(at(z.path)).catch(() => null); // so that the old data is not shown again until the next refresh
      closed.abort();
      return null;
    } finally {
      countWrite(-1);
    }
  };

  /** Shows both versions after another client's write, and lets the user choose. @param {Znode} theirs @param {Uint8Array<ArrayBuffer>} mine */
  const conflict = (theirs, mine) => confirmAction({
    title: "The znode has changed since you opened it", label: "Overwrite", danger: true,
    body: [h("p", null, `It is at version ${theirs.stat.version} since ${moment(theirs.stat.mtime)}. Both sides are compared with version ${z.stat.version}, which you opened. Overwriting undoes the changes under “Current”.`),
      sides(z, theirs, mine, view === "hex" || theirs.encoding === "base64")],
    other: { label: "Keep current", onclick: () => { newest = theirs; closed.abort(); } },
    run: async () => {
      if (await write(mine, theirs.etag)) throw new Error("Nothing was saved, because the znode has changed again. Cancel, and save again to compare.");
      return "Saved.";
    },
  });

  const save = async () => {
    if (area.readOnly) return;
    area.readOnly = true;
    render(state, pendingNote("Saving…"));
    try {
      const body = parse(view, crlf ? area.value.replaceAll("\n", "\r\n") : area.value), theirs = await write(body, z.etag);
      render(state);
      if (!theirs) say("Saved.");
      else if (area.isConnected) conflict(theirs, body);
      else throw new Error("Nothing was saved, because the znode has changed.");
    } catch (e) {
      if (area.isConnected) render(state, errorNote(e));
      else say({ warning: `Saving ${z.path}: ${/** @type {Error} */ (e).message}` });
    }
    area.readOnly = false;
  };
  area.onkeydown = (/** @type {KeyboardEvent} */ ev) => {
    if (ev.key === "Escape") cancel();
    if (ev.key === "Enter" && (ev.ctrlKey || ev.metaKey)) save();
  };
  into.append(h("article", { class: "card editor" }, h("h2", null, `Editing version ${z.stat.version} as ${view === "json" ? "JSON" : view}`), area, state,
    h("div", { class: "buttons" }, no, h("button", { class: "main", title: "Ctrl Enter", onclick: save }, "Save"))));
  area.focus();
  protect(changed, closed.signal);
  signal.addEventListener("abort", () => closed.abort(), { signal: closed.signal });
  return new Promise((done) => closed.signal.addEventListener("abort", () => {
    into.replaceChildren();
    done(newest);
  }));
}
