// SPDX-License-Identifier: Apache-2.0
// The tenants of a queue: the page that lists them, what the page of jobs says about them, and the deletion of a tenant.
import { confirmAction, outcomeOf, prepare, say } from "./action.js";
import { at, call, get, orNull, Problem } from "./api.js";
import { buttonMaker, Controls, tenantBadges } from "./controls.js";
import { count, h, many, moment, render } from "./dom.js";
import { Filter } from "./filter.js";
import { deadLetters } from "./jobs.js";
import { describe, hrefOf, nameOf, routeOf, tenantLink } from "./scope.js";
import { pagedTable, pageSize } from "./table.js";

/** @typedef {import("./app.js").Context} Context */
/** @typedef {import("./api.js").Job} Job */
/** @typedef {import("./api.js").Tenant} Tenant */
/** @typedef {import("./api.js").TenantPage} TenantPage */
/** @typedef {import("./scope.js").Scope} Scope */

/** How many tenants a note names, and how many one request can list. */
const named = 5, maxPage = 1000;

const selections = [["", "Largest backlogs"], ["stopped", "Paused or held"], ["all", "All, by name"]];

/** Returns the query parameters that list n tenants of a selection. @param {string} selection @param {number} n @returns {{[name: string]: string}} */
const queryFor = (selection, n) => (selection ? { limit: String(n), ...(selection === "stopped" && { stopped: "true" }) } : { largest: String(n) });

/** Returns the URL fragment of the page that lists a queue's tenants. @param {string} path @param {string} [show] the selection */
export const tenantsHref = (path, show) => hrefOf({ path }, { view: "tenants", show });

/** @param {Tenant} t */
export const tenantCounts = (t) => `${many(t.items, "job")}, ${count(t.taken)} running`;

/**
 * Returns a card with a queue's largest backlogs, and its paused and held tenants. It returns nothing if the queue has no tenants, or the user may not list them.
 * @param {string} path @param {string | undefined} status is kept by the links to the tenants @param {AbortSignal} signal
 */
export async function tenantOverview(path, status, signal) {
  /** @returns {Promise<TenantPage>} */
  const read = async (/** @type {string} */ selection, /** @type {number} */ n) => await get(routeOf({ path }, "tenants", queryFor(selection, n)), signal).catch(orNull()) ?? { tenants: [] };
  const [largest, stopped] = await Promise.all([read("", named), read("stopped", maxPage)]);
  const first = stopped.tenants.toSorted((a, b) => Number(!!b.paused) - Number(!!a.paused) || b.items - a.items).slice(0, named); // a hold ends by itself, but a pause can be forgotten
  const item = (/** @type {Tenant} */ t, /** @type {string} */ text) => h("li", { "data-key": t.name }, tenantLink(path, t.name, { status }), " ", h("span", { class: "fine" }, text));
  return largest.tenants.length + first.length > 0 && h("article", { class: "card tenants" },
    largest.tenants.length > 0 && h("div", { "data-key": "largest" }, h("h3", null, "Tenants with the largest backlogs"),
      h("ul", null, largest.tenants.map((t) => item(t, tenantCounts(t))))),
    first.length > 0 && h("div", { "data-key": "stopped", class: "note" }, h("h3", null, "Tenants whose jobs do not start"),
      h("ul", null, first.map((t) => item(t, `${stop(t)}, ${many(t.items, "job")}`)),
        stopped.tenants.length > named && h("li", null, h("a", { href: tenantsHref(path, "stopped") }, "and more")))));
}

/** Says why none of a tenant's jobs starts. @param {Tenant} t is paused or held */
const stop = (t) => (t.paused ? "paused" : `held until ${moment(t.heldUntil ?? "")}`);

/** Returns tabs for the jobs and the tenants of a queue. The current tab is no link, because that would clear the filter. @param {string} path @param {"" | "tenants"} current */
export const queueTabs = (path, current) => h("nav", { class: "tabs", "aria-label": "Views" }, [["", "Jobs"], ["tenants", "Tenants"]].map(([view, label]) =>
  (view === current ? h("span", { "aria-current": "page" }, label) : h("a", { href: hrefOf({ path }, { view }) }, label))));

/** Lists the tenants of one queue. @param {HTMLElement} page @param {Context} ctx @param {string} path */
export function tenants(page, ctx, path) {
  const filter = new Filter(ctx), list = h("section", { "aria-live": "off" }), controls = new Controls(ctx, buttonMaker(() => table.refresh()), path);
  /** @type {ReturnType<typeof pagedTable>} */
  const table = pagedTable(list, ctx, {
    route: routeOf({ path }, "tenants"),
    filter,
    query: ({ show = "" }) => queryFor(show, pageSize),
    also: async (signal) => {
      const queue = await get(routeOf({ path }, "queues", { limit: String(pageSize) }), signal);
      controls.update(queue);
      return { queue };
    },
    columns: ["Tenant", "Jobs", "Running", "Settings", ""],
    summary: (/** @type {TenantPage & {queue: import("./api.js").JobPage}} */ found, { values, after }) => [
      found.queue.paused && h("p", { class: "note" }, "The whole queue is paused, so no tenant's job starts. ", h("a", { href: hrefOf({ path }) }, "Open the queue"), " to resume it."),
      controls.elsewhere(),
      h("p", { class: "fine" }, values.show ? `${many(found.tenants.length, "tenant")}${found.next || after ? " on this page" : ""}` : `The tenants with the most jobs, at most ${pageSize}`),
      controls.eachTenantButton(found.queue),
    ],
    empty: "No tenant has jobs.",
    unmatched: (_, { values }) => (values.show === "all" ? "No tenant has jobs or settings." : "No tenant is paused or held."),
    rows: (found) => found.tenants.map((t) => h("tr", { "data-key": t.name },
      h("td", { class: "wrap" }, tenantLink(path, t.name)), h("td", { "data-label": "jobs" }, count(t.items)), h("td", { "data-label": "running" }, count(t.taken)),
      h("td", { class: "settings" }, h("span", { class: "buttons" }, tenantBadges(t))), h("td", { class: "actions" }, controls.tenantButtons(t, found.queue)))),
  });
  page.append(h("p", null, h("a", { href: "#/queues" }, "← Queues")),
    h("div", { class: "bar" }, h("h1", null, path), queueTabs(path, "tenants"), h("span", { class: "space" }), filter.choice("show", "Tenants to show", selections)), list);
}

/** Says which of the settings of a queue and of some of its tenants keep jobs from starting. @param {string} path @param {string[]} names */
async function obstaclesIn(path, names) {
  /** @type {import("./api.js").QueueState} */
  const q = await get(routeOf({ path }, "queues", { limit: "1" }));
  const wanted = new Set(names), notes = q.paused ? [`The queue ${path} is paused, so no job starts.`] : [];
  for (let after = "", more = q.tenantsStopped; more && wanted.size > 0; more = !!after) {
    /** @type {TenantPage} */
    const page = await get(routeOf({ path }, "tenants", { ...queryFor("stopped", maxPage), after }));
    for (const t of page.tenants) if (wanted.delete(t.name)) notes.push(`The tenant ${nameOf(t.name)} is ${stop(t)}, so its jobs do not start in ${path}.`);
    after = page.next ?? "";
  }
  return notes;
}

/** Returns an element that soon has notes on the settings that will keep jobs from starting. @param {Job[]} jobs @param {(job: Job) => string} queueOf says where a job is to run */
export function obstacles(jobs, queueOf) {
  const into = h("div", { class: "notes" }), tenantsIn = (/** @type {string} */ path) => jobs.flatMap((job) => (queueOf(job) === path && job.tenant) || []);
  Promise.all([...new Set(jobs.map(queueOf))].map((path) => obstaclesIn(path, tenantsIn(path)))).then((found) => {
    const notes = found.flat();
    render(into, notes.slice(0, named + 1).map((text, i) => h("p", { class: "note" }, i < named ? text : `${count(notes.length - named)} more pauses or holds apply.`)));
  }, () => render(into, h("p", { class: "fine" }, "Could not check whether a pause or a hold applies.")));
  return into;
}

/** Asks whether to delete a tenant, and deletes it. The dialog lists what the tenant has now, including its dead letters in other queues. @param {Scope} scope @param {AbortSignal} signal */
export function deleteTenant(scope, signal) {
  /** @returns {Promise<Tenant>} */
  const tenantIn = async (/** @type {string} */ path) => (await get(routeOf({ ...scope, path }, "queues", { limit: "1" }), signal)).tenant;
  const load = async () => {
    const [tenant, { queues, complete }] = await Promise.all([tenantIn(scope.path), deadLetters(scope, signal)]);
    return { tenant, queues, complete, there: await Promise.all(queues.map((q) => tenantIn(q.path))) };
  };
  return prepare("Looking for the tenant's jobs and dead letters…", load, ({ tenant, queues, complete, there }) => {
    const settings = tenant.paused || tenant.heldUntil || (tenant.limit && !tenant.limitInherited);
    if (!tenant.items && !queues.length && !settings) return say({ warning: "Nothing was deleted, because no job, dead letter or setting of this tenant was found." });
    const others = there.map((t) => t.items - (t.deadLetters ?? 0)); // Tenant.Delete removes these too
    const body = JSON.stringify({ tenant: scope.tenant, deadLetterQueues: queues.map((q) => q.path) });
    const run = () => call("POST", `${at(scope.path, "delete-tenant")}?wait=25s`, { body, timeout: 30 }).then((answer) => outcomeOf("Tenant deleted.", answer), (e) => {
      if (e instanceof Problem && (e.count || e.maybeApplied)) e.message += ` The tenant may be paused and partly deleted${e.count ? ` (${many(e.count, "job")} in this try)` : ""}. Confirm again to continue.`;
      throw e;
    });
    return confirmAction({ title: `Delete ${describe(scope)}?`, label: "Delete tenant", danger: true, run, body: [
      h("ul", { class: "plain whole" }, h("li", null, tenantCounts(tenant)),
        queues.map((q, i) => h("li", null, many(q.count, "dead letter"), others[i] > 0 && ` and ${many(others[i], "other job")}`, " in ", h("code", null, q.path))),
        !!settings && h("li", null, "Its limit, pause and hold")),
      !complete && h("p", { class: "note" }, "The tree is too large to search completely. Dead letters in queues that are not listed here stay."),
      h("p", null, "Jobs that arrive before you confirm are deleted too, and workers are told to stop the running ones. This cannot be undone."),
      h("p", null, "Stop the tenant's producers first, because a job that arrives afterwards will run."),
    ] });
  });
}
