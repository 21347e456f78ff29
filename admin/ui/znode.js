// SPDX-License-Identifier: Apache-2.0
// The panel for one znode. It shows the znode's Stat and ACL, and its data as text, JSON or hex. Saving an edit checks that the znode has not changed in the meantime.
import { at, call, get, Problem } from "./api.js";
import { ask, attempt, bytes, count, duration, h, icon, many, moment, render, say, znodeLink } from "./dom.js";
import { recipeCard } from "./recipes.js";

/** @typedef {import("./app.js").Context} Context */
/** @typedef {import("./api.js").Znode} Znode */
/** @typedef {import("./api.js").Recipe} Recipe */

/** How many characters of a large znode are shown until the user asks for all of them. */
const shownAtFirst = 100_000;

/** @param {Znode} z @returns {Uint8Array<ArrayBuffer>} */
function raw(z) {
  if (z.encoding === "utf8") return new TextEncoder().encode(z.data);
  return Uint8Array.from(atob(z.data), (c) => c.charCodeAt(0));
}

/** @param {Uint8Array} b */
function hex(b) {
  const lines = [];
  for (let i = 0; i < b.length; i += 16) {
    const part = [...b.subarray(i, i + 16)];
    lines.push(`${i.toString(16).padStart(6, "0")}  ${part.map((x) => x.toString(16).padStart(2, "0")).join(" ").padEnd(47)}  ${part.map((x) => (x > 31 && x < 127 ? String.fromCharCode(x) : "·")).join("")}`);
  }
  return lines.join("\n");
}

/** Indents JSON token by token, because JSON.stringify would round large numbers. @param {string} text */
function indented(text) {
  try {
    const value = JSON.parse(text);
    if (typeof value !== "object" || value === null) return null;
  } catch {
    return null;
  }
  let depth = 0;
  const line = () => "\n" + "  ".repeat(Math.min(depth, 100));
  return text.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|[{[]\s*[}\]]|[{}[\],:]|\s+/g, (token) => {
    if (token === "{" || token === "[") return depth++, token + line();
    if (token === "}" || token === "]") return depth--, line() + token;
    return token === "," ? token + line() : token === ":" ? ": " : token.trim();
  });
}

/** Converts the editor's text to bytes according to the view (text, json or hex). Throws if the text is invalid for that view. @param {string} view @param {string} text @returns {Uint8Array<ArrayBuffer>} */
function parse(view, text) {
  if (view === "hex") {
    const digits = text.replace(/\s+/g, "");
    if (!/^([0-9a-f]{2})*$/i.test(digits)) throw new Error("Hex data must be pairs of hexadecimal digits.");
    return Uint8Array.from(digits.match(/../g) ?? [], (d) => parseInt(d, 16));
  }
  if (view === "json") JSON.parse(text);
  return new TextEncoder().encode(text);
}

/**
 * Shows a znode, and keeps it up to date until ctx.signal is aborted.
 * @param {HTMLElement} panel
 * @param {Context} ctx
 * @param {string} path
 * @param {(dir: string) => void} changed is called with the path of a znode whose children have changed
 * @param {(path: string) => void} select
 */
export function znode(panel, ctx, path, changed, select) {
  /** @type {Znode | null} */
  let z = null;
  /** @type {{scheme: string, id: string, perms: string}[]} */
  let acl = [];
  /** @type {{r: Recipe, now: number} | null} */
  let use = null;
  let view = "", whole = false, trouble = "", hidden = false;
  /** Whether the last read failed with a temporary error. The read is then retried periodically, because no event announces the recovery. */
  let unanswered = false;
  /** The state of the znode when editing began, or null if it is not being edited. @type {Znode | null} */
  let editing = null;
  const parent = path.slice(0, path.lastIndexOf("/")) || "/", inside = path === "/" ? "" : path;

  const load = async () => {
    unanswered = false;
    try {
      const [now, list, found] = await Promise.all([get(at(path), ctx.signal), get(at(path) + "?view=acl", ctx.signal), get(at(path, "recipes") + "?here", ctx.signal)]);
      if (!view) view = now.encoding === "base64" ? "hex" : indented(now.data) ? "json" : "text";
      z = now;
      acl = list.acl;
      use = found.recipes.length ? { r: found.recipes[0], now: Date.parse(found.now) } : null;
      trouble = "";
    } catch (e) {
      if (ctx.signal.aborted) return;
      trouble = /** @type {any} */ (e).code === "NoNode" ? "This znode does not exist." : /** @type {Error} */ (e).message;
      hidden = /** @type {any} */ (e).code === "NoAuth";
      unanswered = !(e instanceof Problem) || e.status === 0 || e.status >= 500;
      z = null;
    }
    show();
  };

  const crumbs = () => {
    const names = path.split("/").filter((n) => n);
    return h("nav", { class: "crumbs", "aria-label": "Path" }, znodeLink("/", "/"), names.map((n, i) => [i > 0 && h("span", null, "/"), znodeLink("/" + names.slice(0, i + 1).join("/"), n)]).flat(),
      h("button", { class: "quiet", title: "Copy the path", "aria-label": "Copy the path", onclick: () => navigator.clipboard.writeText(path).then(() => say("Copied.")) }, icon("M9 9h11v11H9zM5 15H4V4h11v1")));
  };

  const text = (/** @type {Znode} */ of) => (view === "hex" ? hex(raw(of)) : view === "json" ? (indented(of.data) ?? of.data) : of.data);

  function data() {
    if (!z) return null;
    const binary = z.encoding === "base64", all = text(z), cut = !whole && all.length > shownAtFirst;
    const tab = (/** @type {string} */ name, /** @type {string} */ label, off = false) =>
      h("button", { role: "tab", "aria-selected": view === name, disabled: off || editing !== null, onclick: () => { view = name; show(); } }, label);
    return h("article", { class: "card data" },
      h("header", null, h("div", { role: "tablist", "aria-label": "Show as" }, tab("text", "Text", binary), tab("json", "JSON", binary || !indented(z.data)), tab("hex", "Hex")),
        h("span", { class: "fine" }, `${bytes(z.stat.dataLength)}, version ${z.stat.version}`), h("span", { class: "space" }),
        !editing && ctx.may("write") && h("button", { "data-edit": true, title: "e", onclick: edit }, "Edit")),
      editing ? h("div", { class: "editor", "data-own": true, "data-key": "editor" }) : h("pre", { tabindex: 0, class: all ? "" : "fine" }, all ? (cut ? all.slice(0, shownAtFirst) : all) : "empty"),
      cut && !editing && h("button", { onclick: () => { whole = true; show(); } }, `Show all ${bytes(all.length)}`));
  }

  function edit() {
    if (!z) return;
    editing = z;
    // A textarea converts all line endings to LF. Data that uses CRLF throughout is converted back on saving. Data with mixed line endings is edited as hex instead.
    const crlf = z.data.includes("\r");
    if (crlf && /\r(?!\n)|(?<!\r)\n/.test(z.data)) view = "hex";
    show();
    const start = view === "hex" ? [...raw(z)].map((b, i) => b.toString(16).padStart(2, "0") + (i % 16 === 15 ? "\n" : " ")).join("").trim() : z.data.replaceAll("\r", "");
    const area = h("textarea", { value: start, spellcheck: "false", "aria-label": "Data", rows: Math.min(Math.max(start.split("\n").length + 1, 6), 24) });
    const why = h("p", { class: "note bad", hidden: true, role: "alert" });
    const leave = () => { editing = null; load(); };
    const save = async (/** @type {string} */ match) => {
      let body;
      try {
        body = parse(view, crlf ? area.value.replaceAll("\n", "\r\n") : area.value);
      } catch (e) {
        why.hidden = false;
        why.textContent = /** @type {Error} */ (e).message;
        return;
      }
      try {
        await call("PUT", at(path), { body, match });
        say("Saved.");
        leave();
      } catch (e) {
        if (/** @type {any} */ (e).status === 412) return conflict(area.value, save);
        why.hidden = false;
        why.textContent = /** @type {Error} */ (e).message;
      }
    };
    area.onkeydown = (/** @type {KeyboardEvent} */ ev) => {
      if (ev.key === "Escape" && (area.value === start || confirm("Discard your changes?"))) leave();
      if (ev.key === "Enter" && (ev.ctrlKey || ev.metaKey)) save(/** @type {Znode} */ (editing).etag);
    };
    panel.querySelector(".editor")?.replaceChildren(area, why, h("div", { class: "buttons" }, h("button", { onclick: leave }, "Cancel"), h("button", { class: "main", title: "Ctrl Enter", onclick: () => save(/** @type {Znode} */ (editing).etag) }, "Save")));
    area.focus();
  }

  /** Handles a conflict with another client's write, by showing both versions and letting the user choose. @param {string} mine @param {(match: string) => void} save */
  async function conflict(mine, save) {
    /** @type {Znode} */
    let theirs;
    try {
      theirs = await get(at(path));
    } catch (e) {
      return say(/** @type {Error} */ (e).message, true);
    }
    const choice = await ask("The znode has changed since you opened it", [
      h("p", null, `It is at version ${theirs.stat.version} since ${moment(theirs.stat.mtime)}.`),
      h("div", { class: "sides" }, h("div", null, h("h3", null, "Current"), h("pre", null, text(theirs).slice(0, shownAtFirst))), h("div", null, h("h3", null, "Yours"), h("pre", null, mine.slice(0, shownAtFirst)))),
    ], [{ label: "Keep current", value: "theirs", kind: "plain" }, { label: "Overwrite", value: "mine", kind: "danger" }]);
    if (choice === "theirs") {
      editing = null;
      load();
    } else if (choice === "mine") {
      editing = theirs;
      save(theirs.etag);
    }
  }

  async function create() {
    const name = h("input", { required: true, pattern: "[^\\/]+", placeholder: "name" }), value = h("textarea", { rows: 4, spellcheck: "false" });
    const number = h("input", { type: "checkbox" });
    const yes = await ask(`New znode below ${path}`, [h("label", null, "Name", name), h("label", null, "Data", value), h("label", { class: "check" }, number, "Append a sequence number")], [{ label: "Create", value: "yes" }]);
    if (!yes) return;
    try {
      const made = await call("POST", `${at(inside + "/" + name.value)}${number.checked ? "?sequential" : ""}`, { body: value.value });
      changed(path);
      select(made.path);
    } catch (e) {
      say(/** @type {Error} */ (e).message, true);
    }
  }

  async function remove() {
    if (!z) return;
    const { etag, stat: { czxid } } = z; // z may be reloaded while the confirmation dialog is open
    const { descendants } = await get(at(path) + "?view=count");
    const typed = h("input", { required: true, pattern: path.slice(path.lastIndexOf("/") + 1).replace(/[^\w]/gu, "\\$&"), "aria-label": "Name" });
    const yes = await ask(`Delete ${path}?`, descendants ? [h("p", null, `${many(descendants, "znode")} below it will be deleted too, in one transaction. To confirm, type its name.`), typed] : [], [{ label: descendants ? `Delete all ${count(descendants + 1)}` : "Delete", value: "yes", kind: "danger" }]);
    if (yes && (await attempt(call("DELETE", at(path) + (descendants ? "?recursive" : ""), { match: descendants ? `"*-${czxid.slice(2)}"` : etag }), "Deleted."))) {
      changed(parent);
      select(parent);
    }
  }

  function facts() {
    if (!z) return null;
    const s = z.stat, ago = (/** @type {string} */ t) => h("span", { title: moment(t) }, `${duration((Date.now() - Date.parse(t)) / 1000)} ago`);
    return h("article", { class: "card" }, h("h2", null, "Stat"), h("dl", { class: "facts" },
      h("dt", null, "Created"), h("dd", null, ago(s.ctime), h("span", { class: "fine" }, ` ${s.czxid}`)),
      h("dt", null, "Changed"), h("dd", null, ago(s.mtime), h("span", { class: "fine" }, ` ${s.mzxid}, version ${s.version}`)),
      h("dt", null, "Children"), h("dd", null, count(s.numChildren), h("span", { class: "fine" }, ` ${s.pzxid}, cversion ${s.cversion}`)),
      s.ephemeralOwner && [h("dt", null, "Ephemeral"), h("dd", null, "of session ", h("a", { href: `#/sessions/${s.ephemeralOwner}` }, s.ephemeralOwner))],
      h("dt", null, "Access"), h("dd", null, acl.map((a) => h("div", null, h("code", null, a.perms), ` ${a.scheme}:${a.id}`)))));
  }

  function show() {
    render(panel, crumbs(),
      trouble ? h("p", { class: "empty" }, hidden ? "Its access control list does not let you read it." : trouble) : z && [
        use && recipeCard(use.r, use.now, ctx), data(), facts(),
        ctx.may("write") && h("div", { class: "buttons" }, h("button", { onclick: create }, "New child"), path !== "/" && h("button", { class: "quiet danger", onclick: remove }, "Delete")),
      ]);
  }

  // Reload the znode on each event of the stream. That includes the initial sync event, because changes between the last read and the start of the stream would otherwise be missed.
  let stream = /** @type {EventSource | null} */ (null);
  const follow = () => {
    if (document.hidden) return stream?.close();
    if (ctx.signal.aborted || stream && stream.readyState !== EventSource.CLOSED) return;
    const ofChildren = stream ? ["children", "resync", "sync"] : ["children", "resync"]; // a reopened stream may have missed changes to the children
    stream = new EventSource(`api/v1/${at(path, "watch")}?mode=node`);
    // A znode may change a thousand times a second, so reload it at most every 200 ms. Reload its children at most once a second, because that request is more expensive.
    let soon = 0, list = 0;
    const news = (/** @type {MessageEvent} */ ev) => {
      soon ||= setTimeout(() => {
        soon = 0;
        if (!editing) load();
      }, 200);
      if (ofChildren.includes(ev.type)) list ||= setTimeout(() => {
        list = 0;
        changed(path);
      }, 1000);
    };
    for (const name of ["sync", "created", "changed", "deleted", "children", "resync"]) stream.addEventListener(name, news);
  };
  document.addEventListener("visibilitychange", follow, { signal: ctx.signal });
  ctx.signal.addEventListener("abort", () => stream?.close());
  panel.scrollTop = 0;
  load();
  const settled = setTimeout(follow, 300); // wait, so that moving quickly through the rows opens no streams
  ctx.signal.addEventListener("abort", () => clearTimeout(settled));
  ctx.every(3000, () => {
    if (stream) follow(); // a browser never reopens a stream that got an error, such as a proxy's 502
    if ((use || unanswered) && !editing) return load();
  });
}
