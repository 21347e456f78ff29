// SPDX-License-Identifier: Apache-2.0
// The page that lists all queues, and the page that lists the jobs or dead letters of one queue.
import { attempt, confirmAction, outcomeOf } from "./action.js";
import { at, call, get, orNull } from "./api.js";
import { count, duration, errorText, h, href, many, moment, render, since, znodeLink } from "./dom.js";
import { enqueue } from "./enqueue.js";
import { cancel, forAll, isQueue, purge, redrive, runNow } from "./jobactions.js";
import { jobFinder, keyOf, options, queueLink, runner, shorten, shownArgs, state } from "./jobs.js";
import { pagedTable, total } from "./table.js";

/** @typedef {import("./app.js").Context} Context */
/** @typedef {import("./api.js").Job} Job */
/** @typedef {import("./api.js").JobPage} JobPage */
/** @typedef {import("./api.js").RecipePage} RecipePage */
/** @typedef {import("./table.js").Asked} Asked */

/** How many characters of a job's data its table row shows. The Tree page shows all of the data. */
const shownData = 300;

/** Lets the browser wrap the text after each comma, instead of within a word. */
const breakable = (/** @type {string} */ text) => text.split(/(?<=,)/).flatMap((part) => [part, h("wbr", null)]);

const states = [["", "All states"], ["running", "Running"], ["waiting", "Waiting"], ["retrying", "Retrying"], ["scheduled", "Scheduled"], ["failed", "Dead letters"]];

/** @param {HTMLElement} page @param {Context} ctx */
export function queues(page, ctx) {
  if (ctx.path.length > 1) return queue(page, ctx, ctx.path);
  const list = h("section", { "aria-live": "off" });
  const table = pagedTable(list, ctx, {
    route: "recipes/",
    query: { kind: "queue" },
    columns: ["Queue", "Jobs", "Running", "Retrying", "Oldest waiting", "Dead letters"],
    summary: (/** @type {RecipePage} */ found) => total(found, "queue"),
    empty: "No queue is in use.",
    rows: (found) => found.recipes.map((r) => h("tr", { "data-key": r.path },
      h("td", { class: "wrap" }, r.layout ? queueLink(r.path) : znodeLink(r.path), controls(r)),
      h("td", { "data-label": "jobs" }, count(r.items ?? 0)), h("td", { "data-label": "running" }, count(r.taken ?? 0)),
      h("td", { "data-label": "retrying" }, count(r.retrying ?? 0)),
      h("td", { "data-label": "oldest" }, r.ageSeconds ? duration(r.ageSeconds) : "–"),
      h("td", { "data-label": "dead letters" }, r.deadLetters ? h("span", { class: "chip bad" }, count(r.deadLetters)) : "–"))),
  });
  const add = async () => {
    const to = await enqueue("");
    if (to && !ctx.signal.aborted) location.hash = href("queues", to);
  };
  page.append(h("div", { class: "bar" }, h("h1", null, "Queues"), table.filter("Filter by path"),
    h("button", { "data-enqueue": true, hidden: !ctx.may("write"), onclick: add }, "Enqueue")), list);
}

/** Returns badges for anything that may keep a queue's jobs from running, such as a pause or a limit. @param {import("./api.js").QueueState} q */
const controls = (q) => [
  q.paused && h("span", { class: "chip lock" }, "paused"),
  !!q.failing && h("span", { class: "chip bad", title: "Some jobs have had three attempts or more, and are retried." }, "failing"),
  !!q.limit && h("span", { class: "chip" }, `limit ${count(q.limit)}`),
  !!q.tenantLimit && h("span", { class: "chip" }, `limit ${count(q.tenantLimit)} for each tenant`),
  !!q.strayClaims && h("span", { class: "chip bad", title: "No session owns them, so they hold their jobs until you delete them from the queue's child znode taken." }, many(q.strayClaims, "stray claim")),
];

/** Returns badges for the settings of the tenant whose jobs are listed. @param {JobPage} q */
const tenantControls = ({ tenant }) => [
  tenant?.paused && h("span", { class: "chip lock" }, "tenant paused"),
  tenant?.heldUntil && h("span", { class: "chip lock" }, `tenant held until ${moment(tenant.heldUntil)}`),
  !!tenant?.limit && h("span", { class: "chip" }, `tenant limit ${count(tenant.limit)}`),
];

/** Reports whether a page of jobs needs a column for their tenants. @param {JobPage} q */
const hasTenants = (q) => q.jobs.some((job) => job.tenant);

/** The buttons that pause a queue and set its limit. @param {JobPage} q @param {string} path @param {() => void} refresh */
function controlButtons(q, path, refresh) {
  const patch = async (/** @type {object} */ change, /** @type {string} */ done) => outcomeOf(done, await call("PATCH", at(path, "queues"), { body: JSON.stringify(change) }));
  const pause = () => confirmAction({ title: `Pause ${path}?`, label: "Pause", run: () => patch({ paused: true }, "Paused."),
    body: [h("p", null, "No job starts until you resume. Running jobs continue, and new ones can be enqueued.")] }).then(refresh);
  const resume = () => attempt(`Resuming ${path}…`, () => patch({ paused: false }, "Resumed.")).then(refresh);
  const limit = () => {
    const n = h("input", { name: "limit", type: "number", min: 0, required: true, value: q.limit ?? 0 });
    confirmAction({ title: `Limit ${path}`, label: "Set limit", run: () => patch({ limit: Number(n.value) }, "Limit set."),
      body: [h("label", null, "Jobs that may run at a time, on all workers together (0 for no limit)", n)] }).then(refresh);
  };
  return [
    h("button", { "data-pause": true, onclick: q.paused ? resume : pause }, q.paused ? "Resume" : "Pause"),
    h("button", { "data-limit": true, onclick: limit }, "Set limit"),
  ];
}

/** Shows links to the queues that hold dead letters from the queue at path, and a warning if there is no such queue. @param {Context} ctx @param {string} path */
function queueNotes(ctx, path) {
  const links = h("section", { "data-dead-letters": true }), unused = h("section", null);
  const refreshLinks = ctx.every(15000, async () => { // less often than the table, because this request reads the errors of all dead letters
    /** @type {{path: string, count: number}[]} */
    const found = (await get(at(path, "dead-letters"), ctx.signal).catch(orNull()))?.queues ?? [];
    render(links, found.map((q) => h("p", { class: "note" }, `${many(q.count, "dead letter")} in `, queueLink(q.path))));
  });
  const refreshUnused = ctx.every(2000, async () => render(unused, !await isQueue(path, ctx.signal) && h("p", { class: "note" }, "No job or worker is at this path.")));
  return { notes: [unused, links], refresh: () => { refreshLinks(); refreshUnused(); } };
}

/** Describes how many jobs a queue has, and how many of them match the filters. @param {JobPage} q @param {Asked} asked */
function jobCounts(q, { filters, after }) {
  const all = `${many(q.items ?? 0, "job")}, ${count(q.taken ?? 0)} running, ${q.retrying ? `${count(q.retrying)} retrying, ` : ""}${many(q.deadLetters ?? 0, "dead letter")} here${q.outcomes ? `, ${many(q.outcomes, "kept outcome")}` : ""}`;
  return Object.keys(filters).length ? `${many(q.jobs.length, "match", "matches")}${q.next || after ? " on this page" : ""}. Whole queue: ${all}` : all;
}

/** Shows the jobs of one queue. @param {HTMLElement} page @param {Context} ctx @param {string} path */
function queue(page, ctx, path) {
  /** The jobs whose boxes are ticked, by key, each with the request for the page that it is on. Curator can store several jobs under one key. @type {Map<string, {jobs: Job[], asked: Asked}>} */
  const selected = new Map();
  const refresh = () => [table, finder, notes].forEach((part) => part.refresh());
  const sharing = (/** @type {JobPage} */ q, /** @type {string} */ key) => q.jobs.filter((job) => keyOf(job) === key);

  /** Updates the selection from a page of jobs. It unselects jobs that have left this page, or were selected under other filters. @param {JobPage} q @param {Asked} asked */
  const reselect = (q, asked) => {
    for (const [key, was] of selected) {
      const jobs = sharing(q, key);
      if (jobs.length) selected.set(key, { jobs, asked });
      else if (was.asked.after === asked.after || JSON.stringify(was.asked.filters) !== JSON.stringify(asked.filters)) selected.delete(key);
    }
  };

  const button = (/** @type {string} */ name, /** @type {string} */ label, /** @type {() => Promise<unknown>} */ act, kind = "") =>
    h("button", { [`data-${name}`]: true, class: kind, onclick: () => act().then(refresh) }, label);

  /** Returns the buttons that act on the selected jobs, and those that act on all jobs that match the table's filters. @param {JobPage} q @param {Asked} asked */
  const bulkButtons = (q, { filters }) => {
    const status = q.jobs.length ? filters.status : "", jobs = [...selected.values()].flatMap((s) => s.jobs);
    const delayed = jobs.filter((job) => job.status === "delayed"), dead = jobs.filter((job) => job.source);
    const all = (/** @type {typeof purge} */ action, /** @type {string} */ of) => () => forAll(action, path, { ...filters, status: of }, ctx.signal);
    const some = (/** @type {typeof purge} */ action, /** @type {Job[]} */ which) => async () => await action(path, which) && which.forEach((job) => selected.delete(keyOf(job)));
    return [
      ["retrying", "scheduled"].includes(status) && button("run-all", "Run all now", all(runNow, status)),
      ["retrying", "scheduled", "waiting"].includes(status) && button("delete-all", `Delete all ${status}`, all(purge, status), "danger"),
      !!q.deadLetters && button("redrive-all", "Redrive all", all(redrive, "failed")),
      !!q.deadLetters && button("purge", "Purge dead letters", all(purge, "failed"), "danger"),
      delayed.length > 0 && button("run-selected", `Run ${count(delayed.length)} selected`, some(runNow, delayed)),
      dead.length > 0 && button("redrive-selected", `Redrive ${count(dead.length)} selected`, some(redrive, dead)),
      jobs.length > 0 && button("delete-selected", `Delete ${count(jobs.length)} selected`, some(purge, jobs), "danger"),
    ];
  };

  /** Returns the buttons for one job. @param {string} queue the queue that holds it @param {Job[]} jobs the job, and any others that share its name */
  const jobButtons = (queue, jobs) => {
    const [job] = jobs;
    if (!ctx.may("write")) return [];
    if (job.claimed) return [job.id && !job.source && button("cancel", "Cancel", () => cancel(queue, job), "quiet danger")];
    return [
      job.status === "delayed" && button("run", "Run now", () => runNow(queue, jobs)),
      job.source && button("redrive", "Redrive", () => redrive(queue, jobs)),
      button("delete", "Delete", () => purge(queue, jobs), "quiet danger"),
    ];
  };

  const row = (/** @type {Job} */ job, /** @type {JobPage} */ q, /** @type {Asked} */ asked) => {
    const now = Date.parse(q.now), enqueued = job.enqueued ?? job.created, znode = `${path}${q.layout === "kazoo" ? "/entries" : ""}/${job.name.replace(/\.[0-9a-f]+$/, "")}`;
    const key = keyOf(job), jobs = sharing(q, key);
    const tick = () => {
      if (!selected.delete(key)) selected.set(key, { jobs, asked });
      table.refresh();
    };
    return h("tr", { "data-key": key },
      h("td", { class: "wide" }, ctx.may("write") && (!job.claimed || selected.has(key)) && h("input", { type: "checkbox", "aria-label": `Select ${job.id ?? shorten(job.data, 40)}`, checked: selected.has(key), onclick: tick }),
        job.kind && h("strong", { class: "kind" }, shorten(job.kind, shownData)), h("code", { class: "job" }, breakable(shorten(shownArgs(job), shownData))),
        job.encoding === "base64" && h("span", { class: "chip" }, "base64"), h("p", { class: "fine" }, options(job).map((option) => `${option}, `), znodeLink(znode, "znode"))),
      hasTenants(q) && h("td", { "data-label": "tenant" }, job.tenant ? h("a", { href: `${href("queues", path)}?${new URLSearchParams({ ...asked.filters, tenant: job.tenant })}` }, job.tenant) : "–"),
      h("td", null, state(job, now), runner(job, now)), h("td", { "data-label": "age", title: moment(enqueued), class: "nowrap" }, since(enqueued, now)),
      h("td", { "data-label": "attempts" }, count(job.attempts)),
      h("td", { class: "wide" }, job.error && errorText(job.error), job.source && h("p", { class: "fine" }, "source ", queueLink(job.source))),
      h("td", { class: "actions" }, jobButtons(path, jobs)));
  };
  const list = h("section", { "aria-live": "off" });
  /** @type {ReturnType<typeof pagedTable>} */
  const table = pagedTable(list, ctx, {
    route: at(path, "queues"),
    columns: (/** @type {JobPage} */ q) => ["Job", ...(hasTenants(q) ? ["Tenant"] : []), "State", "Age", "Attempts", "Error", ""],
    summary: (/** @type {JobPage} */ q, asked) => [
      h("p", { class: "fine" }, jobCounts(q, asked)),
      h("span", { class: "buttons" }, controls(q), tenantControls(q)),
      h("span", { class: "buttons" }, ctx.may("write") && q.layout === "kazoo" && !asked.filters.tenant && controlButtons(q, path, refresh)), // these buttons affect all tenants
      h("span", { class: "buttons" }, ctx.may("write") && bulkButtons(q, asked)),
    ],
    empty: "There are no jobs.",
    rows: (q, asked) => {
      reselect(q, asked);
      return q.jobs.map((job) => row(job, q, asked));
    },
  });
  const finder = jobFinder(ctx, path, (queue, job) => jobButtons(queue, [job])), notes = queueNotes(ctx, path);
  page.append(h("p", null, h("a", { href: "#/queues" }, "← Queues")),
    h("div", { class: "bar" }, h("h1", null, path), finder.form, table.filter("Tenant", "tenant"), table.choice("status", "State", states),
      h("button", { "data-enqueue": true, hidden: !ctx.may("write"), onclick: () => enqueue(path).then(refresh) }, "Enqueue")),
    ...notes.notes, finder.card, list);
}
