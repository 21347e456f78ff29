// SPDX-License-Identifier: Apache-2.0
// The Tree page. Only the visible rows exist as DOM elements, and children are fetched as the user scrolls to them.
import { attempt } from "./action.js";
import { at, get, orNull } from "./api.js";
import { count, h, many, render, treeHref } from "./dom.js";
import { every } from "./live.js";
import { mayDiscard, place, remember, visit } from "./place.js";
import { join, parent, znode } from "./znode.js";

/** @typedef {import("./app.js").Context} Context */
/** @typedef {import("./api.js").Stat} Stat */
/** One row of the tree: child number i of its parent row, up. Its path is "" while its name is not known. @typedef {{up: Row | null, i: number, path: string, name: string, level: number, stat: Stat | null, note?: boolean}} Row */

/**
 * The children of a znode that are near the visible rows. They always come from a single response, because two responses may count from different children, and would then overlap or leave a gap.
 * @typedef {Pick<import("./api.js").Page, "children" | "stats" | "offset" | "total">} Slice
 */

/** The number of children in a slice, and how many of them precede the first visible one. */
const sliceSize = 300, sliceLead = 100;
const rowHeight = 28;

/** @param {string} path @param {string} dir */
const within = (path, dir) => path === dir || path.startsWith(join(dir, ""));

/** Returns each znode on the way to path, as its parent's path and its name. @param {string} path */
const stepsTo = (path) => path.split("/").filter((name) => name).map((name, i, names) => [`/${names.slice(0, i).join("/")}`, name]);

/** @param {HTMLElement} page @param {Context} ctx */
export function tree(page, ctx) {
  /** @type {Map<string, Slice>} */
  const known = new Map();
  /** The latest request for each znode's children. Responses to earlier ones are dropped. @type {Map<string, object>} */
  const latest = new Map();
  const open = new Set(["/"]);
  /** @type {Row[]} */
  let rows = [];
  /** The znode whose children are filtered, and the text that their names must contain. */
  let filter = { in: "", match: "" };
  let selected = "", frame = 0, detail = new AbortController();
  /** Whether the selected znode has yet to be fetched and scrolled to. */
  let seeking = false;

  const list = h("div", { class: "rows" });
  const scroller = h("div", { class: "scroller", role: "tree", tabindex: 0, "aria-label": "Znodes", "aria-activedescendant": "row-now", onscroll: () => draw(), onkeydown: keys }, list);
  const search = h("input", { type: "search", "aria-label": "Filter the children of the selected znode, or go to a path", oninput: typed, onkeydown: go });
  const panel = h("section", { class: "znode", "aria-label": "Znode" });
  page.append(h("div", { class: "tree" }, h("div", { class: "side" }, search, scroller), panel));

  const matchIn = (/** @type {string} */ dir) => (filter.in === dir ? filter.match : "");
  const has = (/** @type {string} */ dir, /** @type {string} */ name) => !!known.get(dir)?.children.includes(name);

  /** Fetches the slice around child number i of dir. If the child called name has moved out of it, fetches that child's slice. @param {string} dir @param {number} i @param {string} [name] */
  async function load(dir, i, name) {
    const request = {}, match = matchIn(dir);
    latest.set(dir, request);
    /** @returns {Promise<Slice>} */
    const read = async (/** @type {{[name: string]: string}} */ query) =>
      await get(`${at(dir)}?${new URLSearchParams({ view: "children", match, ...query })}`, ctx.signal).catch(orNull()) ?? { children: [], stats: [], offset: 0, total: 0 };
    const around = (/** @type {number} */ n) => read({ stat: "true", limit: String(sliceSize), offset: String(Math.max(n - sliceLead, 0)) });
    let slice = await around(i);
    if (name && !slice.children.includes(name) && slice.children.length < slice.total) slice = await around((await read({ from: name, limit: "1" })).offset);
    if (latest.get(dir) === request && match === matchIn(dir)) known.set(dir, slice);
  }

  const refresh = ctx.every(2000, async () => {
    if (seeking) {
      const path = selected;
      for (const [dir, name] of stepsTo(path)) if (!has(dir, name)) await load(dir, 0, name);
      if (path !== selected) return;
      seeking = false;
      reveal();
    }
    /** The first child of each znode that is visible, or that has a visible descendant. @type {Map<string, Row | undefined>} */
    const wanted = new Map();
    for (const r of visible()) {
      for (let child = r; child.up; child = child.up) if (!wanted.has(child.up.path)) wanted.set(child.up.path, child);
      if (open.has(r.path)) wanted.set(r.path, undefined);
    }
    await Promise.all([...wanted].map(([dir, r]) => load(dir, r?.i ?? 0, r?.path && r.name)));
    arrange();
  });

  const firstVisible = () => Math.max(Math.floor(scroller.scrollTop / rowHeight) - 8, 0);
  const visible = () => rows.slice(firstVisible(), firstVisible() + Math.ceil(scroller.clientHeight / rowHeight) + 16);

  /** Rebuilds the list of rows from the expanded znodes. The rows on the screen stay where they are, even if rows above them have come or gone. */
  function arrange() {
    const top = Math.floor(scroller.scrollTop / rowHeight), before = new Map(rows.slice(top, top + 20).map((r, i) => [r.path, top + i]));
    rows = [{ up: null, i: 0, path: "/", name: "/", level: 1, stat: null }];
    const below = (/** @type {Row} */ up) => {
      const slice = known.get(up.path), level = up.level + 1, match = matchIn(up.path);
      if (!slice || !open.has(up.path)) return;
      if (match) rows.push({ up, i: 0, path: "", name: `${many(slice.total, "match", "matches")} for “${match}”`, level, stat: null, note: true });
      for (let i = 0; i < slice.total; i++) {
        const name = slice.children[i - slice.offset];
        const r = { up, i, path: name ? join(up.path, name) : "", name: name ?? "…", level, stat: slice.stats?.[i - slice.offset] ?? null };
        rows.push(r);
        if (name) below(r);
      }
    };
    below(rows[0]);
    const anchor = rows.findIndex((r) => r.path && before.has(r.path)), moved = anchor - (before.get(rows[anchor]?.path) ?? 0), y = scroller.scrollTop;
    list.style.height = `${rows.length * rowHeight}px`;
    if (anchor >= 0 && moved) scroller.scrollTop = y + moved * rowHeight;
    draw();
  }

  function draw() {
    cancelAnimationFrame(frame);
    frame = requestAnimationFrame(() => {
      const seen = visible(), first = firstVisible();
      render(list, seen.map((r, i) => row(r, first + i)));
      search.placeholder = `Filter ${filterable()}, or /path and Enter`;
      if (seen.some((r) => (r.path ? open.has(r.path) && !known.has(r.path) : !r.note))) refresh();
    });
  }

  /** @param {Row} r @param {number} i */
  function row(r, i) {
    const style = { top: `${i * rowHeight}px`, "padding-left": `${(r.level - 1) * 16 + 8}px` };
    if (!r.path) return h("div", { class: "row more", style }, r.name);
    const children = r.path === "/" ? 1 : (r.stat?.numChildren ?? 0), now = r.path === selected;
    return h("div", {
      class: now ? "row now" : "row", "data-key": r.path, style, role: "treeitem", id: now ? "row-now" : undefined, "aria-level": r.level, "aria-selected": now, "aria-expanded": children ? open.has(r.path) : undefined, title: r.path,
      onclick: (/** @type {MouseEvent} */ ev) => { if (/** @type {Element} */ (ev.target).closest(".turn")) toggle(r.path); else select(r.path); }, ondblclick: () => toggle(r.path),
    },
      h("span", { class: children ? (open.has(r.path) ? "turn open" : "turn") : "turn none" }), h("span", { class: "name" }, r.name),
      r.stat?.ephemeralOwner && h("span", { class: "mark-e", title: "ephemeral" }, "ephemeral"),
      children > 0 && r.path !== "/" && h("span", { class: "fine" }, count(children)));
  }

  /** @param {string} path */
  function toggle(path) {
    if (!open.delete(path)) open.add(path);
    for (const dir of known.keys()) if (within(dir, path)) known.delete(dir); // hidden children are not kept up to date
    arrange();
  }

  /** Goes to a znode, unless the user keeps unsaved edits. @param {string} path */
  function select(path) {
    if (path !== selected && !mayDiscard()) return;
    visit(treeHref(path));
    show(path, filter);
  }

  /** Shows a znode, and expands its ancestors. The filter wanted is dropped unless the znode passes it. @param {string} path @param {typeof filter} wanted */
  function show(path, wanted) {
    const steps = stepsTo(path), passes = path === wanted.in || steps.some(([dir, name]) => dir === wanted.in && name.toLowerCase().includes(wanted.match.toLowerCase()));
    setFilter(passes ? wanted : { in: "", match: "" });
    if (document.activeElement !== search) search.value = filter.match;
    if (path !== selected) {
      selected = path;
      detail.abort();
      detail = new AbortController();
      const signal = AbortSignal.any([ctx.signal, detail.signal]);
      znode(panel, { ...ctx, signal, every: (ms, fn) => every(ms, fn, signal) }, path, (changed) => { select(changed); refresh(); });
    }
    for (const [dir] of steps) open.add(dir);
    seeking = !steps.every(([dir, name]) => has(dir, name));
    seeking ? refresh() : reveal();
  }

  /** @param {typeof filter} to */
  function setFilter(to) {
    if (to.in !== filter.in || to.match !== filter.match) for (const dir of [filter.in, to.in]) known.delete(dir);
    filter = to;
    if (to.match) open.add(to.in);
    remember(to);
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
  }

  /** @param {KeyboardEvent} ev */
  function keys(ev) {
    const i = rows.findIndex((r) => r.path === selected), now = rows[i];
    const start = i < 0 ? Math.floor(scroller.scrollTop / rowHeight) : i; // the selected znode may have been deleted, or be far out of view
    const page = Math.floor(scroller.clientHeight / rowHeight) - 1;
    const to = (/** @type {number} */ n) => {
      n = Math.min(Math.max(n, 0), rows.length - 1);
      if (rows[n].note) n += n < start ? -1 : 1;
      const want = rows[n], dir = want?.up?.path ?? "", from = selected;
      if (want?.path) select(want.path);
      else if (want) attempt("Loading…", async () => {
        const { children: [name] } = await get(`${at(dir)}?${new URLSearchParams({ view: "children", match: matchIn(dir), offset: String(want.i), limit: "1" })}`, ctx.signal);
        if (name && selected === from) select(join(dir, name));
      });
    };
    /** @type {{[key: string]: () => void}} */
    const does = {
      ArrowDown: () => to(start + 1), ArrowUp: () => to(start - 1), PageDown: () => to(start + page), PageUp: () => to(start - page), Home: () => to(0), End: () => to(rows.length - 1),
      ArrowRight: () => (open.has(selected) ? to(start + 1) : (now?.stat?.numChildren || selected === "/") && toggle(selected)),
      ArrowLeft: () => (open.has(selected) && known.get(selected)?.total ? toggle(selected) : select(parent(selected))),
      Enter: () => toggle(selected), " ": () => toggle(selected),
      e: () => /** @type {HTMLElement | null} */ (panel.querySelector("[data-edit]"))?.click(),
    };
    if (!does[ev.key] || ev.ctrlKey || ev.metaKey || ev.altKey) return;
    ev.preventDefault();
    does[ev.key]();
  }

  /** Returns the znode whose children the search box filters. A new filter applies to the selected znode if that has children, and otherwise to its parent. */
  function filterable() {
    const siblings = known.get(parent(selected)), own = siblings?.stats?.[siblings.children.indexOf(selected.slice(selected.lastIndexOf("/") + 1))];
    return filter.in || (own?.numChildren || known.get(selected)?.total ? selected : parent(selected));
  }

  let typing = 0;
  function typed() {
    clearTimeout(typing);
    if (search.value.startsWith("/")) return;
    typing = setTimeout(() => {
      if (ctx.signal.aborted || search.value === filter.match) return;
      if (!search.value) return show(selected, { in: "", match: "" });
      const dir = filterable();
      setFilter({ in: dir, match: search.value });
      arrange();
      scroller.scrollTop = rows.findIndex((r) => r.path === dir) * rowHeight;
    }, 150);
  }

  /** @param {KeyboardEvent} ev */
  function go(ev) {
    if (ev.key === "Escape") {
      search.value = "";
      typed();
      scroller.focus();
    } else if (ev.key === "Enter" && search.value.startsWith("/")) {
      scroller.focus();
      select(search.value.replace(/(.)\/+$/, "$1"));
    } else if (ev.key === "ArrowDown") scroller.focus();
  }

  const follow = () => {
    const { path, params } = place();
    show(path || "/", { in: params.get("in") ?? "", match: params.get("match") ?? "" });
  };
  new ResizeObserver(() => draw()).observe(scroller);
  scroller.focus();
  arrange();
  follow();
  return follow;
}
