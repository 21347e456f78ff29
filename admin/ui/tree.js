// SPDX-License-Identifier: Apache-2.0
// The Tree page. Only the visible rows exist as DOM elements, and children are fetched as the user scrolls to them.
import { at, get } from "./api.js";
import { count, h, many, render, say, treeHref } from "./dom.js";
import { znode } from "./znode.js";

/** @typedef {import("./app.js").Context} Context */
/** @typedef {import("./api.js").Stat} Stat */
/** One row of the tree. Its path is "" until its name has been fetched. @typedef {{dir: string, i: number, path: string, name: string, level: number, stat: Stat | null, note?: boolean}} Row */

/**
 * The children of a znode. Each page of children is fetched when it comes into view, so the arrays may have gaps.
 * @typedef {{names: string[], stats: (Stat | null)[], total: number, match: string, fetched: Map<number, Promise<void>>}} Directory
 */

const pageSize = 500;
const rowHeight = 28;

/** @param {string} path */
const parent = (path) => path.slice(0, path.lastIndexOf("/")) || "/";
/** @param {string} dir @param {string} name */
const join = (dir, name) => (dir === "/" ? "/" : dir + "/") + name;

/** @param {HTMLElement} page @param {Context} ctx */
export function tree(page, ctx) {
  /** @type {Map<string, Directory>} */
  const known = new Map();
  const open = new Set(["/"]);
  /** @type {Row[]} */
  let rows = [];
  let selected = "/", frame = 0;
  /** @type {AbortController | undefined} */
  let detail;

  const list = h("div", { class: "rows" });
  const scroller = h("div", { class: "scroller", role: "tree", tabindex: 0, "aria-label": "Znodes", onscroll: () => draw(), onkeydown: keys }, list);
  const search = h("input", { type: "search", placeholder: "Filter, or /path and Enter", "aria-label": "Filter the children of the selected znode, or go to a path", oninput: filter, onkeydown: go });
  const panel = h("section", { class: "znode", "aria-label": "Znode" });
  page.append(h("div", { class: "tree" }, h("div", { class: "side" }, search, scroller), panel));

  /**
   * Fetches the page of children that contains child number i or, if a name is given, the page that starts at that name. The previous rows remain visible until the response arrives.
   * @param {string} path @param {number} [i] @param {string} [from]
   */
  function load(path, i = 0, from = "") {
    const page = Math.floor(i / pageSize), d = known.get(path) ?? { names: [], stats: [], total: 0, match: "", fetched: new Map() };
    known.set(path, d);
    const under = from ? undefined : d.fetched.get(page);
    if (under) return under;
    const now = read(path, d, from ? `from=${encodeURIComponent(from)}` : `offset=${page * pageSize}`);
    if (!from) d.fetched.set(page, now);
    return now;
  }

  /** @param {string} path @param {Directory} d @param {string} which */
  async function read(path, d, which) {
    const { match, fetched } = d;
    try {
      /** @type {import("./api.js").Page} */
      const got = await get(`${at(path)}?view=children&stat&limit=${pageSize}&match=${encodeURIComponent(match)}&${which}`, ctx.signal);
      if (d.match !== match || d.fetched !== fetched) return; // outdated, because the filter has changed or a reload has begun
      d.total = d.names.length = d.stats.length = got.total;
      const above = known.get(parent(path)), own = above?.names.indexOf(path.slice(path.lastIndexOf("/") + 1)) ?? -1;
      if (above && own >= 0) above.stats[own] = got.stat;
      got.children.forEach((name, n) => { d.names[got.offset + n] = name; d.stats[got.offset + n] = got.stats[n]; });
    } catch (e) {
      if (ctx.signal.aborted) return;
      open.delete(path);
      known.delete(path);
      if (/** @type {any} */ (e).code !== "NoNode") say(/** @type {Error} */ (e).message, true);
    }
    arrange();
  }

  /** Reloads the first page and the visible pages of a znode's children. @param {string} path */
  function renew(path) {
    const d = known.get(path);
    if (!d) return;
    d.fetched = new Map();
    load(path).then(draw);
  }

  /** Rebuilds the list of rows from the expanded znodes. */
  function arrange() {
    rows = [{ dir: "", i: 0, path: "/", name: "/", level: 1, stat: null }];
    /** @param {string} dir @param {number} level */
    const below = (dir, level) => {
      const d = known.get(dir);
      if (!d) return;
      if (d.match) rows.push({ dir, i: 0, path: "", name: `${many(d.total, "match", "matches")} for “${d.match}”`, level, stat: null, note: true });
      for (let i = 0; i < d.total; i++) {
        const name = d.names[i], path = name === undefined ? "" : join(dir, name);
        rows.push({ dir, i, path, name: name ?? "…", level, stat: d.stats[i] ?? null });
        if (path && open.has(path)) below(path, level + 1);
      }
    };
    if (open.has("/")) below("/", 2);
    list.style.height = `${rows.length * rowHeight}px`;
    draw();
  }

  function draw() {
    cancelAnimationFrame(frame);
    frame = requestAnimationFrame(() => {
      const first = Math.max(Math.floor(scroller.scrollTop / rowHeight) - 8, 0), last = Math.min(first + Math.ceil(scroller.clientHeight / rowHeight) + 16, rows.length);
      const seen = rows.slice(first, last);
      render(list, seen.map((r, i) => row(r, first + i)));
      for (const r of seen) if (r.dir && !r.note) load(r.dir, r.i);
    });
  }

  /** @param {Row} r @param {number} i */
  function row(r, i) {
    const style = { top: `${i * rowHeight}px`, "padding-left": `${(r.level - 1) * 16 + 8}px` };
    if (!r.path) return h("div", { class: "row more", style }, r.name);
    const children = r.path === "/" ? 1 : (r.stat?.numChildren ?? 0), now = r.path === selected;
    return h("div", {
      class: now ? "row now" : "row", style, role: "treeitem", id: now ? "row-now" : undefined, "aria-level": r.level, "aria-selected": now, "aria-expanded": children ? open.has(r.path) : undefined, title: r.path,
      onclick: (/** @type {MouseEvent} */ ev) => { if (/** @type {Element} */ (ev.target).closest(".turn")) toggle(r.path); else select(r.path); }, ondblclick: () => toggle(r.path),
    },
      h("span", { class: children ? (open.has(r.path) ? "turn open" : "turn") : "turn none" }), h("span", { class: "name" }, r.name),
      r.stat?.ephemeralOwner && h("span", { class: "mark-e", title: "ephemeral" }, "ephemeral"),
      children > 0 && r.path !== "/" && h("span", { class: "fine" }, count(children)));
  }

  /** @param {string} path */
  function toggle(path) {
    if (open.delete(path)) return arrange();
    open.add(path);
    known.has(path) ? arrange() : load(path);
  }

  /** Selects and shows a znode, and expands its ancestors. @param {string} path */
  async function select(path, follow = true) {
    selected = path;
    if (follow && location.hash !== treeHref(path)) history.pushState(null, "", treeHref(path));
    search.placeholder = `Filter ${filtered()}, or /path and Enter`;
    if (document.activeElement !== search) search.value = known.get(filtered())?.match ?? "";
    detail?.abort();
    detail = new AbortController();
    ctx.signal.addEventListener("abort", () => detail?.abort(), { signal: detail.signal });
    znode(panel, { ...ctx, signal: detail.signal }, path, renew, select);
    let dir = "/";
    for (const name of path.split("/").filter((n) => n)) {
      open.add(dir);
      const d = known.get(dir);
      if (!d?.names.includes(name)) {
        if (d?.match) Object.assign(d, { match: "", names: [], stats: [], fetched: new Map() });
        await load(dir, 0, name);
      }
      dir = join(dir, name);
    }
    if (selected === path) reveal();
  }

  function reveal() {
    arrange();
    const i = rows.findIndex((r) => r.path === selected);
    if (i < 0) return;
    const y = i * rowHeight;
    const above = scroller.scrollTop - y, below = y + rowHeight - scroller.scrollTop - scroller.clientHeight;
    if (Math.max(above, below) > 3 * rowHeight) scroller.scrollTop = y - scroller.clientHeight / 3; // after a long jump, show the surrounding rows too
    else if (above > 0) scroller.scrollTop -= above;
    else if (below > 0) scroller.scrollTop += below;
    scroller.setAttribute("aria-activedescendant", "row-now");
  }

  /** @param {KeyboardEvent} ev */
  function keys(ev) {
    const i = rows.findIndex((r) => r.path === selected), now = rows[i];
    const page = Math.floor(scroller.clientHeight / rowHeight) - 1;
    const to = async (/** @type {number} */ n) => {
      n = Math.min(Math.max(n, 0), rows.length - 1);
      if (rows[n].note) n += n < i ? -1 : 1;
      const want = rows[n];
      if (want && !want.path) await load(want.dir, want.i);
      const path = want?.path || rows[n]?.path;
      if (path) select(path);
    };
    /** @type {{[key: string]: () => void}} */
    const does = {
      ArrowDown: () => to(i + 1), ArrowUp: () => to(i - 1), PageDown: () => to(i + page), PageUp: () => to(i - page), Home: () => to(0), End: () => to(rows.length - 1),
      ArrowRight: () => (open.has(selected) ? to(i + 1) : (now?.stat?.numChildren || selected === "/") && toggle(selected)),
      ArrowLeft: () => (open.has(selected) && known.get(selected)?.names.length ? toggle(selected) : select(parent(selected))),
      Enter: () => toggle(selected), " ": () => toggle(selected),
      e: () => /** @type {HTMLElement | null} */ (panel.querySelector("[data-edit]"))?.click(),
    };
    if (!does[ev.key] || ev.ctrlKey || ev.metaKey || ev.altKey) return;
    ev.preventDefault();
    does[ev.key]();
  }

  /** Returns the znode whose children the search box filters: the selected znode if it is expanded, and otherwise its parent. */
  const filtered = () => (open.has(selected) && known.has(selected) ? selected : parent(selected));

  let typed = 0;
  function filter() {
    clearTimeout(typed);
    if (search.value.startsWith("/")) return;
    typed = setTimeout(() => {
      const dir = filtered(), now = known.get(dir);
      if (!now || now.match === search.value) return;
      Object.assign(now, { match: search.value, fetched: new Map(), names: [], stats: [] });
      load(dir).then(() => { scroller.scrollTop = rows.findIndex((r) => r.path === dir) * rowHeight; });
    }, 150);
  }

  /** @param {KeyboardEvent} ev */
  function go(ev) {
    if (ev.key === "Escape") {
      search.value = "";
      filter();
      scroller.focus();
    } else if (ev.key === "Enter" && search.value.startsWith("/")) {
      select(search.value.replace(/(.)\/+$/, "$1"));
      scroller.focus();
    } else if (ev.key === "ArrowDown") scroller.focus();
  }

  const follow = () => {
    const [, path] = /^#\/tree(\/.*)?$/.exec(location.hash) ?? [];
    if (location.hash.startsWith("#/tree")) select(decodeURIComponent(path ?? "/"), false);
  };
  addEventListener("hashchange", follow, { signal: ctx.signal });
  addEventListener("popstate", follow, { signal: ctx.signal });
  new ResizeObserver(() => draw()).observe(scroller);
  load("/").then(follow);
  scroller.focus();
}
