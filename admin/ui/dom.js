// SPDX-License-Identifier: Apache-2.0
// Helpers that build DOM elements and format numbers and times. Nothing here parses HTML, so data that users have stored is always shown as plain text.

/** @typedef {Node | string | number | null | undefined | false} Child */
/** @typedef {{[name: string]: any}} Props */

const svgTags = new Set(["svg", "g", "path", "line", "text", "circle", "rect"]);
const handlers = /** @type {const} */ (["onclick", "oninput", "onkeydown", "onsubmit", "onscroll", "onpointermove", "onpointerleave", "ondblclick"]);

/** Matches the control characters that a browser does not draw. */
export const invisible = /[\0-\x08\v\f\x0e-\x1f\x7f]/g;

/** Replaces each invisible character with its symbol from Unicode's Control Pictures. @param {string} text */
const visible = (text) => text.replace(invisible, (c) => String.fromCharCode(0x2400 + Math.min(c.charCodeAt(0), 0x21)));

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
  for (const child of children.flat()) if (child || child === 0) el.append(typeof child === "object" ? child : visible(String(child)));
  return el;
}

/**
 * Notes where the focus is, and returns a function that puts it back if it has been lost.
 * If its element is gone by then, the nearest ancestor gets the focus, so that Tab continues from there, and Enter does nothing.
 */
export function keepFocus() {
  /** @type {HTMLElement[]} */
  const around = [];
  for (let el = document.activeElement; el instanceof HTMLElement && el !== document.body; el = el.parentElement) around.push(el);
  return () => {
    for (const el of around) {
      if (document.activeElement !== document.body) return;
      if (el.tabIndex < 0) el.tabIndex = -1;
      el.focus({ preventScroll: true });
    }
  };
}

/**
 * Updates the children of an element to match nodes. It changes only what differs, so that focus, selection and scroll positions are preserved.
 * @param {Element} into
 * @param {...(Child | Child[])} nodes
 */
export function render(into, ...nodes) {
  const refocus = keepFocus(); // moving an element blurs it
  morph(into, h("div", null, ...nodes));
  refocus();
}

/**
 * Returns what must be equal for morph to reuse a node. A row is identified by its data-key, a link by its target, and a button by its data attribute or its label.
 * The focus therefore never ends up on a control that does something else.
 * @param {any} node
 */
function identity(node) {
  const own = node.nodeName === "BUTTON" ? Object.keys(node.dataset)[0] ?? node.textContent : node.nodeName === "A" ? node.getAttribute("href") : "";
  return `${node.nodeName} ${node.dataset?.key ?? own}`;
}

/** @param {Element} from @param {Element} to */
function morph(from, to) {
  /** @type {Map<string, ChildNode[]>} */
  const unused = new Map();
  for (const old of from.childNodes) unused.get(identity(old))?.push(old) ?? unused.set(identity(old), [old]);
  const nodes = [...to.childNodes].map((want) => {
    const old = unused.get(identity(want))?.shift();
    if (old) update(old, want);
    return old ?? want;
  });
  for (const old of [...unused.values()].flat()) old.remove();
  let next = from.firstChild;
  for (const node of nodes) {
    if (node === next) next = node.nextSibling;
    else from.insertBefore(node, next);
  }
}

/** Updates the node old in place to match want. @param {any} old @param {any} want */
function update(old, want) {
  if (old.nodeType === Node.TEXT_NODE) {
    if (old.data !== want.data) old.data = want.data;
    return;
  }
  if (old.nodeName === "DETAILS") want.open = old.open; // the user's choice
  if (old === document.activeElement && old.tabIndex < 0) want.tabIndex = -1; // see keepFocus
  for (const { name } of [...old.attributes]) if (name !== "style" && !want.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of want.attributes) if (name !== "style" && old.getAttribute(name) !== value) old.setAttribute(name, value);
  if (old.style.cssText !== want.style.cssText) old.style.cssText = want.style.cssText;
  for (const name of handlers) if (old[name] !== want[name]) old[name] = want[name];
  if (old.type === "checkbox") old.checked = want.checked;
  if (!old.hasAttribute("data-own")) morph(old, want); // data-own marks an element whose creator manages its contents
}

/** Shows an error's text. A long one is cut until the user expands it. @param {string} text */
export function errorText(text) {
  const start = text.slice(0, 160).split("\n", 3).join("\n");
  if (start === text.trimEnd() || start === text) return h("p", { class: "error" }, text);
  return h("details", null, h("summary", null, h("span", { class: "error" }, `${start}…`), h("span", { class: "expand" }, "Show all"), h("span", { class: "collapse" }, "Show less")), h("p", { class: "error" }, text));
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
