// SPDX-License-Identifier: Apache-2.0
// The list of Partitioners, and the shards of one of them.
import { at } from "./api.js";
import { count, h, href, many, znodeLink } from "./dom.js";
import { place } from "./place.js";
import { pagedTable, total } from "./table.js";

/** @typedef {import("./app.js").Context} Context */
/** @typedef {{total: number, unserved: number, leftOut: number, owners: number}} ShardCounts */
/** @typedef {{name: string, state: string, owner?: string, addr?: string, fencingToken?: number, planned?: string[], failed?: string[]}} Shard */
/** @typedef {{id: string, addr?: string, shards: number}} Instance */
/** @typedef {ShardCounts & {instances?: Instance[], shards: Shard[], next?: string}} ShardPage */

/** The class of each state's badge. @type {{[state: string]: string}} */
const badges = { serving: "chip leader", loading: "chip lock", unowned: "chip bad" };

export const unservedHref = (/** @type {string} */ path) => `${href("shards", path)}?unserved`;

/** Sums up a Partitioner's shards, with a link to the unserved ones. @param {string} path @param {ShardCounts} [c] */
export const shardCounts = (path, c) => (!c ? ["No shards can be read"] : [
  `${many(c.total, "shard")} on ${many(c.owners, "instance")}, `, c.leftOut > 0 && `${count(c.leftOut)} left out by the plan, `,
  c.unserved ? h("a", { class: "late nowrap", href: unservedHref(path) }, `${count(c.unserved)} unserved`) : "none unserved",
]);

/** Says how many shards each instance holds. A long list is collapsed at first. @param {Instance[]} all */
const instances = (all) => all.length > 0 && h("details", { class: "card instances", open: all.length <= 12 }, h("summary", null, "Shards of each instance"),
  h("ul", null, all.map((i) => h("li", { title: i.addr }, h("bdi", null, i.id || "unknown"), " ", h("strong", null, count(i.shards))))));

/** @param {Shard} s */
const row = (s) => h("tr", { "data-key": s.name },
  h("td", { class: "strong" }, s.name),
  h("td", null, h("span", { class: badges[s.state] ?? "chip" }, s.state === "loading" ? "loading or handing over" : s.state.replace("-", " "))),
  h("td", { class: "wide", "data-label": "owner", title: s.fencingToken && `token ${s.fencingToken}` }, s.owner ?? (s.fencingToken ? "unknown" : "–"), s.addr && h("span", { class: "fine" }, ` at ${s.addr}`)),
  h("td", { class: "wide", "data-label": "planned" }, s.planned?.join(", ") ?? "–", s.failed && h("p", { class: "error" }, `Load has failed on ${s.failed.join(", ")}`)));

/** @param {HTMLElement} page @param {Context} ctx */
function partitioner(page, ctx) {
  const list = h("section", { "aria-live": "off" }), unserved = place().params.has("unserved");
  const table = pagedTable(list, ctx, {
    route: at(ctx.path, "shards"),
    query: { unserved: String(unserved) },
    columns: ["Shard", "State", "Owner", "Planned"],
    summary: (/** @type {ShardPage} */ found) => [
      instances(found.instances ?? []),
      h("p", { class: "fine" }, shardCounts(ctx.path, found), unserved && [". ", h("a", { href: href("shards", ctx.path) }, "Show all")]),
    ],
    missing: "No shard is served at this path. Either all instances of its Partitioner have stopped, or the path is wrong.",
    empty: "No shard is unserved.",
    rows: (found) => found.shards.map(row),
  });
  page.append(h("div", { class: "bar" }, h("h1", null, unserved ? "Unserved shards of " : "Shards of ", znodeLink(ctx.path)), table.filter("Filter by shard, instance or address")), list);
}

/** @param {HTMLElement} page @param {Context} ctx */
export function shards(page, ctx) {
  if (ctx.path) return partitioner(page, ctx);
  const list = h("section", { "aria-live": "off" });
  const table = pagedTable(list, ctx, {
    route: at("/", "recipes"),
    query: { kind: "partitioner" },
    columns: ["Partitioner", "Shards"],
    summary: (/** @type {import("./api.js").RecipePage} */ found) => total(found, "Partitioner"),
    empty: "No Partitioner is in use.",
    rows: (found) => found.recipes.map((r) => h("tr", { "data-key": r.path },
      h("td", { class: "wrap" }, h("a", { class: "path", href: href("shards", r.path) }, r.path)), h("td", null, shardCounts(r.path, r.shards)))),
  });
  page.append(h("div", { class: "bar" }, h("h1", null, "Shards"), table.filter("Filter by path")), list);
}
