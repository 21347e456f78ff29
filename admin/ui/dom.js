// SPDX-License-Identifier: Apache-2.0
// Helpers that build DOM elements and format numbers and times. Nothing here parses HTML, so data that users have stored is always shown as plain text.

/** @typedef {Node | string | number | null | undefined | false} Child */
/** @typedef {{[name: string]: any}} Props */

const svgTags = new Set(["svg", "g", "path", "line", "text", "circle", "rect"]);
const handlers = /** @type {const} */ (["onclick", "oninput", "onkeydown", "onsubmit", "onscroll", "onpointermove", "onpointerleave", "ondblclick"]);

/**
 * Creates an element. A prop whose name begins with "on" is an event handler, the prop style is an object of CSS properties, and the value true sets an attribute without a value.
 * @param {string} tag
 * @param {Props | null} [props]
 * @param {...(Child | Child[])} children
 * @returns {any}
 */
export function h(tag, props, ...children) {
  const el = /** @type {any} */ (svgTags.has(tag) ? document.createElementNS("http://www.w3.org/2000/svg", tag) : document.createElement(tag));
  for (const [name, value] of Object.entries(props ?? {})) {
    if (value === undefined || value === null || (value === false && !name.startsWith("aria-"))) continue;
    if (name.startsWith("on")) el[name] = value;
    else if (name === "style") for (const [k, v] of Object.entries(value)) el.style.setProperty(k, String(v));
    else if (name === "value" && tag !== "option") el.value = value;
    else el.setAttribute(name, value === true && !name.startsWith("aria-") ? "" : String(value));
  }
  for (const child of children.flat()) if (child || child === 0) el.append(typeof child === "number" ? String(child) : child);
  return el;
}

/**
 * Updates the children of an element to match nodes. It changes only what differs, so that focus, selection and scroll positions are preserved.
 * @param {Element} into
 * @param {...(Child | Child[])} nodes
 */
export function render(into, ...nodes) {
  const next = document.createElement("div");
  for (const n of nodes.flat()) if (n || n === 0) next.append(typeof n === "number" ? String(n) : n);
  morph(into, next);
}

/** @param {any} from @param {any} to */
function morph(from, to) {
  let old = from.firstChild;
  for (let want = to.firstChild; want; ) {
    const following = want.nextSibling;
    if (!old) {
      from.append(want);
    } else {
      const after = old.nextSibling;
      if (!same(old, want)) from.replaceChild(want, old);
      old = after;
    }
    want = following;
  }
  while (old) {
    const after = old.nextSibling;
    old.remove();
    old = after;
  }
}

/** Updates the node old in place to match want. Returns false, and changes nothing, if their tags or keys differ. @param {any} old @param {any} want @returns {boolean} */
function same(old, want) {
  if (old.nodeName !== want.nodeName || old.dataset?.key !== want.dataset?.key) return false;
  if (old.nodeType === Node.TEXT_NODE) {
    if (old.data !== want.data) old.data = want.data;
    return true;
  }
  for (const { name } of [...old.attributes]) if (name !== "style" && !want.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of want.attributes) if (name !== "style" && old.getAttribute(name) !== value) old.setAttribute(name, value);
  if (old.style.cssText !== want.style.cssText) old.style.cssText = want.style.cssText;
  for (const name of handlers) if (old[name] !== want[name]) old[name] = want[name];
  if ("value" in want && old !== document.activeElement && old.value !== want.value) old.value = want.value;
  if (!old.hasAttribute("data-own")) morph(old, want); // data-own marks an element whose creator manages its contents
  return true;
}

/** Returns an icon for a button or a link, drawn from one SVG path. @param {string} d */
export const icon = (d) => h("svg", { class: "icon", viewBox: "0 0 24 24", "aria-hidden": true }, h("path", { d }));

/** Formats a count with thousands separators. @param {number} n */
export const count = (n) => n.toLocaleString("en-US");

/** @param {number} n */
export function bytes(n) {
  let unit = 0;
  for (; n >= 1000 && unit < 4; unit++) n /= 1000;
  return `${unit && n < 10 ? n.toFixed(1) : Math.round(n)} ${["B", "kB", "MB", "GB", "TB"][unit]}`;
}

/** Formats a number of seconds as a readable duration. @param {number} s */
export function duration(s) {
  if (!(s > 0)) return "0 s";
  if (s < 1e-3) return `${Math.round(s * 1e6)} µs`;
  if (s < 1) return `${s < 0.01 ? (s * 1e3).toFixed(1) : Math.round(s * 1e3)} ms`;
  if (s < 60) return `${Math.floor(s)} s`;
  if (s < 3600) return `${Math.floor(s / 60)} min ${Math.floor(s % 60)} s`;
  if (s < 86400) return `${Math.floor(s / 3600)} h ${Math.floor((s % 3600) / 60)} min`;
  return `${Math.floor(s / 86400)} d ${Math.floor((s % 86400) / 3600)} h`;
}

/** Formats a timestamp in the user's time zone. @param {string} at */
export const moment = (at) => new Date(at).toLocaleString(undefined, { dateStyle: "medium", timeStyle: "medium" });

/** Formats the time that has passed since a timestamp. @param {string} at @param {number} now */
export const since = (at, now) => duration((now - Date.parse(at)) / 1000);

/** Formats a count followed by a noun in the singular or plural. @param {number} n @param {string} one @param {string} [many] */
export const many = (n, one, many = one + "s") => `${count(n)} ${n === 1 ? one : many}`;

/** A link to a znode. @param {string} path @param {Child} [text] */
export const znodeLink = (path, text) => h("a", { class: "path", href: treeHref(path), title: path }, text ?? path);

/** Returns the URL fragment that shows a znode's path on the given page. @param {string} page @param {string} path */
export const href = (page, path) => `#/${page}` + path.split("/").map(encodeURIComponent).join("/");

/** @param {string} path */
export const treeHref = (path) => href("tree", path);

/**
 * Shows a modal dialog, and returns the value of the button that closed it, or "" if the user canceled it.
 * @param {string} title
 * @param {Child[]} body
 * @param {{label: string, value: string, kind?: string}[]} buttons
 * @returns {Promise<string>}
 */
export function ask(title, body, buttons) {
  const box = h("dialog", { "aria-label": title },
    h("form", { method: "dialog" },
      h("h2", null, title), ...body,
      h("div", { class: "buttons" },
        h("button", { type: "button", onclick: () => box.close("") }, "Cancel"), // not a submit button, because Enter in a field activates the first submit button
        buttons.map((b) => h("button", { value: b.value, class: b.kind ?? "main" }, b.label)))));
  document.body.append(box);
  box.showModal();
  /** @type {HTMLElement | null} */ (box.querySelector("input, textarea, button.main"))?.focus();
  return new Promise((done) => {
    box.addEventListener("close", () => {
      box.remove();
      done(box.returnValue);
    });
  });
}

/** Shows a message for a few seconds. @param {string} text @param {boolean} [bad] */
export function say(text, bad = false) {
  document.querySelector(".toast")?.remove();
  const toast = h("div", { class: bad ? "toast bad" : "toast", role: bad ? "alert" : "status" }, text);
  document.body.append(toast);
  setTimeout(() => toast.remove(), bad ? 8000 : 3000);
}

/** Waits for a request, shows its result as a message, and returns whether it succeeded. @param {Promise<any>} what @param {string} done @returns {Promise<boolean>} */
export async function attempt(what, done) {
  try {
    const warning = (await what)?.warning;
    say(warning ? `${done} But ${warning}.` : done, !!warning);
    return true;
  } catch (e) {
    say(/** @type {Error} */ (e).message, true);
    return false;
  }
}
