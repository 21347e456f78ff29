// SPDX-License-Identifier: Apache-2.0
// The console's entry point. It shows one page at a time, below a header with the member's state.
import { closeDialogs, say } from "./action.js";
import { awaited, get } from "./api.js";
import { Series } from "./charts.js";
import { count, duration, h, icon, render } from "./dom.js";
import { every, outdated } from "./live.js";
import { members, overview, sessions } from "./pages.js";
import { onNavigate, place, unsaved } from "./place.js";
import { queues } from "./queues.js";
import { locks } from "./recipes.js";
import { schedules } from "./schedules.js";
import { shards } from "./shards.js";
import { tree } from "./tree.js";

/** @typedef {import("./api.js").Status} Status */

/**
 * The argument that each page receives. Its signal is aborted when the user leaves the page.
 * @typedef {object} Context
 * @property {AbortSignal} signal
 * @property {string} path the path that follows the page's name in the URL fragment
 * @property {() => Status} status returns the member's latest known status
 * @property {(access: "write" | "operate") => boolean} may reports whether the user has at least this access level
 * @property {(ms: number, fn: () => Promise<void> | void) => () => void} every is every() of live.js, and stops when the user leaves the page
 * @property {{[name: string]: Series}} series
 */

/**
 * If show returns a function, the page stays when only its path changes, and that function is called instead.
 * @type {{name: string, title: string, icon: string, show: (page: HTMLElement, ctx: Context) => (() => void) | void}[]}
 */
const pages = [
  { name: "", title: "Overview", icon: "M3 13h4l3-8 4 14 3-6h4", show: overview },
  { name: "tree", title: "Tree", icon: "M5 4v13h6M5 9h6M14 7h6v4h-6zM14 15h6v4h-6z", show: tree },
  { name: "recipes", title: "Locks", icon: "M7 11V8a5 5 0 0 1 10 0v3M5 11h14v9H5z", show: locks },
  { name: "queues", title: "Queues", icon: "M4 6h16M4 12h16M4 18h9M17 15l3 3-3 3", show: queues },
  { name: "schedules", title: "Schedules", icon: "M12 4a8 8 0 1 0 0 16 8 8 0 0 0 0-16M12 8v4l3 2", show: schedules },
  { name: "shards", title: "Shards", icon: "M4 4h7v7H4zM13 4h7v7h-7zM4 13h7v7H4zM13 13h7v7h-7z", show: shards },
  { name: "sessions", title: "Sessions", icon: "M4 6h16v10H4zM9 20h6M12 16v4", show: sessions },
  { name: "members", title: "Members", icon: "M12 4v5M12 9l-6 6M12 9l6 6M9 4h6M4 15h4v4H4zM16 15h4v4h-4z", show: members },
];

const rate = (/** @type {number} */ n) => (n < 10 && n % 1 ? n.toFixed(1) : count(Math.round(n)));
const series = {
  reads: new Series("Reads per second", rate, "on this member"),
  writes: new Series("Writes per second", rate, "on this member"),
  took: new Series("Write latency", duration, "mean, until it is acknowledged"),
  disk: new Series("Log write latency", duration, "mean, including fsync"),
};

/** @type {Status | null} */
let status = null;
let page = new AbortController();
/** What the current page's show has returned. @type {(() => void) | void} */
let follow;
/** The access level for which the current page was built. */
let builtFor = "";
const levels = ["read", "write", "operate"];

/** @param {Status} next */
function measure(next) {
  const at = Date.parse(next.now) / 1000, before = status && Date.parse(status.now) / 1000;
  if (status && before && at > before && next.member === status.member && next.reads >= status.reads) {
    const mean = (/** @type {"writes" | "logWrites"} */ of) => {
      const n = next[of].count - /** @type {Status} */ (status)[of].count;
      return n > 0 ? (next[of].sum - /** @type {Status} */ (status)[of].sum) / n : null;
    };
    series.reads.add(at, (next.reads - status.reads) / (at - before));
    series.writes.add(at, (next.writes.count - status.writes.count) / (at - before));
    series.took.add(at, mean("writes"));
    series.disk.add(at, mean("logWrites"));
  }
  status = next;
}

async function look() {
  const next = await get("status");
  measure(next);
  if (next.access !== builtFor && !unsaved()) { // the access decides which actions a page offers
    follow = undefined;
    route();
  }
  head();
}

/** Explains why a member is not ready. @param {Status} st */
function notReady(st) {
  const plain = awaited(st), advice = st.leader ? "" : " Check on the Members page that a majority of the voters is reachable.";
  return plain ? [`It ${plain}.${advice}`, h("details", null, h("summary", null, "Details"), st.ready)] : [st.live || st.ready];
}

/** Shows the header, and a warning below it if the page cannot be trusted. */
function head() {
  // If a member answers that it is not ready, that explains why the page's other requests fail or hang. Their errors may even date from before its restart.
  const old = outdated(), unready = status && !outdated(look) && (status.live || status.ready) && notReady(status), bad = unready ? "not ready" : old && "out of date";
  const age = old?.why && (old.since ? `This page was last updated at ${new Date(old.since).toLocaleTimeString()}. ` : "This page is not loaded yet. ");
  document.body.classList.toggle("old", !!old);
  render(/** @type {HTMLElement} */ (document.getElementById("old")), unready
    ? [h("strong", null, age, age ? "This member is not ready. " : "This member is not ready, so its data may be out of date. "), ...unready]
    : age && [h("strong", null, age), old.why]);
  const theme = document.documentElement.dataset.theme;
  render(/** @type {HTMLElement} */ (document.getElementById("head")),
    h("a", { href: "#/", class: "brand" }, h("img", { src: "ui/icon.svg", alt: "", width: 26, height: 26 }), h("b", null, status?.member ?? "zk")),
    status && h("span", { class: `chip ${status.role}` }, status.role === "non-voter" ? "observer" : status.role),
    h("span", { class: bad ? "state bad" : "state", role: "status" }, h("i", { class: "dot" }), h("span", null, bad || (status ? "ready" : "…"))),
    h("span", { class: "space" }),
    status && h("span", { class: "who", title: status.access === "read" ? "The program that embeds zk decides who may make changes: see Handler.Auth" : "" }, { read: "read only", write: "write access", operate: "operator access" }[status.access]),
    h("button", { class: "quiet", "data-repeats": true, title: "Light or dark", "aria-label": "Light or dark", onclick: turn }, icon({ dark: "M20 14A8 8 0 0 1 10 4a8 8 0 1 0 10 10z", light: "M12 8a4 4 0 1 0 0 8 4 4 0 0 0 0-8M12 2v2M12 20v2M2 12h2M20 12h2M5 5l1.4 1.4M17.6 17.6 19 19M19 5l-1.4 1.4M6.4 17.6 5 19" }[theme ?? ""] ?? "M12 4a8 8 0 1 0 0 16zM12 4a8 8 0 0 1 0 16")));
}

function turn() {
  const next = { "": "dark", dark: "light", light: "" }[document.documentElement.dataset.theme ?? ""] ?? "";
  if (next) document.documentElement.dataset.theme = next;
  else delete document.documentElement.dataset.theme;
  localStorage.setItem("zk-theme", next);
  head();
}

function route() {
  if (!status) return;
  const { page: name, path } = place(), now = pages.find((p) => p.name === name) ?? pages[0];
  const main = /** @type {HTMLElement} */ (document.getElementById("page"));
  render(/** @type {HTMLElement} */ (document.getElementById("nav")), pages.map((p, i) =>
    h("a", { href: `#/${p.name}`, "aria-current": p === now ? "page" : undefined, title: `${p.title} (${i + 1})` },
      icon(p.icon), h("span", null, p.title))));
  document.title = `${now.title} · ${status.member}`;
  closeDialogs();
  if (follow && main.dataset.page === now.name) return follow();
  page.abort();
  page = new AbortController();
  const { signal } = page;
  main.replaceChildren();
  main.dataset.page = now.name;
  builtFor = status.access;
  follow = now.show(main, {
    signal, path, series, status: () => /** @type {Status} */ (status), every: (ms, fn) => every(ms, fn, signal),
    may: (access) => levels.indexOf(status?.access ?? "read") >= levels.indexOf(access),
  });
}

document.addEventListener("keydown", (ev) => {
  const typing = /** @type {HTMLElement} */ (ev.target).closest("input, textarea, select, dialog");
  if (ev.ctrlKey || ev.metaKey || ev.altKey || typing) return;
  const number = Number(ev.key);
  if (number >= 1 && number <= pages.length) location.hash = `#/${pages[number - 1].name}`;
  else if (ev.key === "/") {
    ev.preventDefault();
    /** @type {HTMLInputElement | null} */ (document.querySelector("main input[type=search]"))?.focus();
  } else if (ev.key === "?") say("1 to 8: pages · /: search · in the tree: arrows, Enter, Home, End · e: edit · Esc: cancel");
});
onNavigate(route);

const chosen = localStorage.getItem("zk-theme");
if (chosen) document.documentElement.dataset.theme = chosen;
every(1000, look);
setInterval(head, 500); // data also gets old while nothing happens
