// SPDX-License-Identifier: Apache-2.0
// The page that lists all queues, and the page that lists the jobs or dead letters of one queue.
import { at, orNull } from "./api.js";
import { buttonMaker, Controls, queueBadges, tenantBadges } from "./controls.js";
import { count, duration, errorText, h, href, many, moment, render, since, znodeLink } from "./dom.js";
import { enqueue } from "./enqueue.js";
import { Filter } from "./filter.js";
import { cancel, forAll, isQueue, purge, redrive, runNow } from "./jobactions.js";
import { deadLetters, jobFinder, keyOf, options, runner, shorten, shownArgs, state } from "./jobs.js";
import { place } from "./place.js";
import { hrefOf, nameOf, queueLink, tenantLink } from "./scope.js";
import { pagedTable, total } from "./table.js";
import { deleteTenant, queueTabs, tenantCounts, tenantOverview, tenants, tenantsHref } from "./tenants.js";

/** @typedef {import("./app.js").Context} Context */
/** @typedef {import("./api.js").Job} Job */
/** @typedef {import("./api.js").JobPage} JobPage */
/** @typedef {import("./api.js").RecipePage} RecipePage */
/** @typedef {import("./scope.js").Scope} Scope */
/** @typedef {import("./table.js").Asked} Asked */

/** How many characters of a job's data its table row shows. The Tree page shows all of the data. */
const shownData = 300;

/** Lets the browser wrap the text after each comma, instead of within a word. */
const breakable = (/** @type {string} */ text) => text.split(/(?<=,)/).flatMap((part) => [part, h("wbr", null)]);

const states = [["", "All states"], ["running", "Running"], ["waiting", "Waiting"], ["retrying", "Retrying"], ["scheduled", "Scheduled"], ["failed", "Dead letters"]];

/** @param {HTMLElement} page @param {Context} ctx */
export function queues(page, ctx) {
  if (ctx.path.length > 1) return (place().params.get("view") === "tenants" ? tenants : queue)(page, ctx, ctx.path);
  const list = h("section", { "aria-live": "off" });
  const table = pagedTable(list, ctx, {
    route: "recipes/",
    query: { kind: "queue" },
    columns: ["Queue", "Jobs", "Running", "Retrying", "Oldest waiting", "Dead letters"],
    summary: (/** @type {RecipePage} */ found) => total(found, "queue"),
    empty: "No queue is in use.",
    rows: (found) => found.recipes.map((r) => h("tr", { "data-key": r.path },
      h("td", { class: "wrap" }, r.layout ? queueLink({ path: r.path }) : znodeLink(r.path), queueBadges(r),
        r.tenantsStopped && h("a", { class: "chip lock", href: tenantsHref(r.path, "stopped") }, "tenants paused or held")),
      h("td", { "data-label": "jobs" }, count(r.items ?? 0)), h("td", { "data-label": "running" }, count(r.taken ?? 0)),
      h("td", { "data-label": "retrying" }, count(r.retrying ?? 0)),
      h("td", { "data-label": "oldest" }, r.ageSeconds ? duration(r.ageSeconds) : "–"),
      h("td", { "data-label": "dead letters" }, r.deadLetters ? h("span", { class: "chip bad" }, count(r.deadLetters)) : "–"))),
  });
  const add = async () => {
    const to = await enqueue({ path: "" });
    if (to && !ctx.signal.aborted) location.hash = href("queues", to);
  };
  page.append(h("div", { class: "bar" }, h("h1", null, "Queues"), table.filter("Filter by path"),
    h("button", { "data-enqueue": true, hidden: !ctx.may("write"), onclick: add }, "Enqueue")), list);
}

/** Reports whether a page of jobs needs a column for their tenants. @param {JobPage} q */
const hasTenants = (q) => !q.tenant && q.jobs.some((job) => job.tenant);

/** Shows a warning if there is no queue at path, links to the queues that hold its dead letters, and an overview of its tenants. @param {Context} ctx @param {string} path @param {Filter} filter @param {() => void} inUse is called whenever they prove that a program uses the queue */
function queueNotes(ctx, path, filter, inUse) {
  const links = h("section", { "data-dead-letters": true }), unused = h("section", null), overview = h("section", null);
  const refreshes = [
    filter.follow(15000, links, async ({ values: { tenant, status }, signal }) => { // less often than the table, because this request reads the errors of all dead letters
      const found = await deadLetters({ path, tenant }, signal).catch(orNull());
      if (found?.queues.length) inUse();
      return found?.queues.map((q) => h("p", { class: "note" }, `${many(q.count, "dead letter")} ${tenant ? `of the tenant ${nameOf(tenant)} ` : ""}in `,
        queueLink({ path: q.path, tenant }, { status: status === "failed" ? status : "" }))); // any other state would hide them
    }),
    filter.follow(5000, overview, async ({ values, signal }) => !values.tenant && tenantOverview(path, values.status, signal)),
    ctx.every(2000, async () => {
      const found = await isQueue(path, ctx.signal);
      if (found) inUse();
      render(unused, !found && h("p", { class: "note" }, "No job or worker is at this path."));
    }),
  ];
  return { notes: [unused, links], overview, refresh: () => refreshes.forEach((refresh) => refresh()) };
}

/** Describes how many jobs a queue has, and how many of them have the chosen state. @param {JobPage} q @param {Asked} asked */
function jobCounts(q, { values, after }) {
  const all = `${many(q.items ?? 0, "job")}, ${count(q.taken ?? 0)} running, ${q.retrying ? `${count(q.retrying)} retrying, ` : ""}${many(q.deadLetters ?? 0, "dead letter")} here${q.outcomes ? `, ${many(q.outcomes, "kept outcome")}` : ""}`;
  const matches = values.status ? `${many(q.jobs.length, "match", "matches")}${q.next || after ? " on this page" : ""}. ` : "";
  return values.status || values.tenant ? `${matches}Whole queue: ${all}` : all;
}

/** Shows the jobs of one queue. @param {HTMLElement} page @param {Context} ctx @param {string} path */
function queue(page, ctx, path) {
  const filter = new Filter(ctx), refresh = () => [table, finder, notes].forEach((part) => part.refresh()), button = buttonMaker(refresh);
  const controls = new Controls(ctx, button, path);
  /** Until this is true, the path may be mistyped or that of an empty dead-letter queue, where a tenant's settings would have no effect. */
  let used = false;
  const inUse = () => {
    if (!used) table.refresh();
    used = true;
  };
  const scopeOf = (/** @type {import("./filter.js").Applied} */ { values }) => ({ path, tenant: values.tenant });
  /** The jobs whose boxes are ticked, by key, each with the cursor of the page that it is on. Curator can store several jobs under one key. @type {Map<string, {jobs: Job[], after: string}>} */
  const selected = new Map();
  filter.watch(() => selected.clear());
  const sharing = (/** @type {JobPage} */ q, /** @type {string} */ key) => q.jobs.filter((job) => keyOf(job) === key);

  /** Updates the selection from a page of jobs, and unselects the jobs that have left this page. @param {JobPage} q @param {Asked} asked */
  const reselect = (q, { after }) => {
    for (const [key, was] of selected) {
      const jobs = sharing(q, key);
      if (jobs.length) selected.set(key, { jobs, after });
      else if (was.after === after) selected.delete(key);
    }
  };

  /** Returns the buttons that act on all jobs that match the filter. @param {JobPage} q @param {Asked} asked */
  const buttonsForAll = (q, asked) => {
    const status = q.jobs.length ? asked.values.status : "", dead = (asked.values.status ?? "failed") === "failed" && (q.tenant ?? q).deadLetters;
    const all = (/** @type {typeof purge} */ action, /** @type {string} */ of) => () => forAll(action, scopeOf(asked), of, asked.signal);
    const its = q.tenant && dead && `its ${many(dead, "dead letter")}`;
    return !ctx.may("write") ? [] : [
      ["retrying", "scheduled"].includes(status) && button("run-all", "Run all now", all(runNow, status)),
      ["retrying", "scheduled", "waiting"].includes(status) && button("delete-all", `Delete all ${status}`, all(purge, status), "danger"),
      !!dead && button("redrive-all", `Redrive ${its || "all"}`, all(redrive, "failed")),
      !!dead && button("purge", `Purge ${its || "dead letters"}`, all(purge, "failed"), "danger"),
    ];
  };

  /** Returns the buttons that act on the selected jobs. @param {Scope} scope */
  const buttonsForSelected = (scope) => {
    const jobs = [...selected.values()].flatMap((s) => s.jobs), delayed = jobs.filter((job) => job.status === "delayed"), dead = jobs.filter((job) => job.source);
    const some = (/** @type {typeof purge} */ action, /** @type {Job[]} */ which) => async () => await action(scope, which) && which.forEach((job) => selected.delete(keyOf(job)));
    return [
      delayed.length > 0 && button("run-selected", `Run ${count(delayed.length)} selected`, some(runNow, delayed)),
      dead.length > 0 && button("redrive-selected", `Redrive ${count(dead.length)} selected`, some(redrive, dead)),
      jobs.length > 0 && button("delete-selected", `Delete ${count(jobs.length)} selected`, some(purge, jobs), "danger"),
    ];
  };

  /** Returns the buttons for one job. @param {Scope} scope has the queue that holds it @param {Job[]} jobs the job, and any others that share its name */
  const jobButtons = (scope, jobs) => {
    const [job] = jobs;
    if (!ctx.may("write")) return [];
    if (job.claimed) return [(job.id || job.tenant) && !job.source && button("cancel", "Cancel", () => cancel(scope.path, job), "quiet danger")];
    return [
      job.status === "delayed" && button("run", "Run now", () => runNow(scope, jobs)),
      job.source && button("redrive", "Redrive", () => redrive(scope, jobs)),
      button("delete", "Delete", () => purge(scope, jobs), "quiet danger"),
    ];
  };

  /** Shows the tenant that the filter names, with all buttons that act on it. @param {import("./api.js").Tenant} t @param {JobPage} q @param {Asked} asked */
  const tenantCard = (t, q, asked) => {
    const { tenant, status } = asked.values;
    return h("article", { class: "card tenant" },
      h("header", null, h("h2", null, "Tenant ", h("bdi", null, nameOf(tenant))), h("span", { class: "space" }), h("a", { href: hrefOf({ path }, { status }) }, "Clear filter")),
      h("p", { class: "buttons" }, h("span", { "data-counts": true }, tenantCounts(t)), tenantBadges(t, "tenant ")),
      controls.elsewhere(tenant),
      h("p", { class: "buttons" }, used && controls.tenantButtons(t, q), buttonsForAll(q, asked),
        used && controls.offered && !status && button("delete-tenant", "Delete tenant", () => deleteTenant({ path, tenant }, asked.signal), "danger"))); // it acts on jobs in every state
  };

  const row = (/** @type {Job} */ job, /** @type {JobPage} */ q, /** @type {Asked} */ asked) => {
    const now = Date.parse(q.now), enqueued = job.enqueued ?? job.created, znode = `${path}${q.layout === "kazoo" ? "/entries" : ""}/${job.name.replace(/\.[0-9a-f]+$/, "")}`;
    const key = keyOf(job), jobs = sharing(q, key);
    const tick = () => {
      if (!selected.delete(key)) selected.set(key, { jobs, after: asked.after });
      table.refresh();
    };
    return h("tr", { "data-key": key },
      h("td", { class: "wide" }, ctx.may("write") && (!job.claimed || selected.has(key)) && h("input", { type: "checkbox", "aria-label": `Select ${job.id ?? shorten(job.data, 40)}`, checked: selected.has(key), onclick: tick }),
        job.kind && h("strong", { class: "kind" }, shorten(job.kind, shownData)), h("code", { class: "job" }, breakable(shorten(shownArgs(job), shownData))),
        job.encoding === "base64" && h("span", { class: "chip" }, "base64"), h("p", { class: "fine" }, options(job).map((option) => `${option}, `), znodeLink(znode, "znode"))),
      hasTenants(q) && h("td", { "data-label": "tenant" }, job.tenant ? tenantLink(path, job.tenant, { status: asked.values.status }) : "–"),
      h("td", null, state(job, now), runner(job, now)), h("td", { "data-label": "age", title: moment(enqueued), class: "nowrap" }, since(enqueued, now)),
      h("td", { "data-label": "attempts" }, count(job.attempts)),
      h("td", { class: "wide" }, job.error && errorText(job.error), job.source && h("p", { class: "fine" }, "source ", queueLink({ path: job.source, tenant: asked.values.tenant }))),
      h("td", { class: "actions" }, jobButtons(scopeOf(asked), jobs)));
  };
  const list = h("section", { "aria-live": "off" });
  /** @type {ReturnType<typeof pagedTable>} */
  const table = pagedTable(list, ctx, {
    route: at(path, "queues"),
    filter,
    columns: (/** @type {JobPage} */ q) => ["Job", ...(hasTenants(q) ? ["Tenant"] : []), "State", "Age", "Attempts", "Error", ""],
    summary: (/** @type {JobPage} */ q, asked) => [
      q.tenant && tenantCard(q.tenant, q, asked),
      h("p", { class: "fine" }, jobCounts(q, asked)),
      h("span", { class: "buttons" }, queueBadges(q)),
      h("span", { class: "buttons" }, q.layout === "kazoo" && !q.tenant && // these buttons affect all tenants
        [...controls.queueButtons(q), (hasTenants(q) || !!q.tenantLimit) && controls.eachTenantButton(q)]),
      h("span", { class: "buttons" }, !q.tenant && buttonsForAll(q, asked), buttonsForSelected(scopeOf(asked))),
    ],
    empty: "There are no jobs.",
    unmatched: (q) => q.tenant?.items === 0 && ["No job of this tenant is waiting, scheduled or running. ", h("span", { class: "spelling" }, "The name must match exactly.")],
    rows: (q, asked) => {
      reselect(q, asked);
      controls.update(q);
      used ||= !!q.items;
      return q.jobs.map((job) => row(job, q, asked));
    },
  });
  const finder = jobFinder(ctx, path, filter, (scope, job) => jobButtons(scope, [job])), notes = queueNotes(ctx, path, filter, inUse);
  page.append(h("p", null, h("a", { href: "#/queues" }, "← Queues")),
    h("div", { class: "bar" }, h("h1", null, path), queueTabs(path, "")),
    h("div", { class: "bar tools" }, finder.form, filter.search("tenant", "Tenant (exact name)", (typed) => typed.trim()), filter.choice("status", "State", states),
      h("button", { "data-enqueue": true, hidden: !ctx.may("write"), onclick: () => enqueue(scopeOf(filter.applied)).then(refresh) }, "Enqueue")),
    ...notes.notes, finder.card, notes.overview, list);
}
