// SPDX-License-Identifier: Apache-2.0
// The actions on existing jobs. Each one gets a list of jobs, shows it in a dialog, and sends the names of exactly those jobs.
import { confirmAction, outcomeOf, prepare, say } from "./action.js";
import { at, call, get, orNull, Problem } from "./api.js";
import { count, h, many } from "./dom.js";
import { pathInput } from "./enqueue.js";
import { jobRoute, keyOf, shorten, shownArgs } from "./jobs.js";
import { describe, nameOf, routeOf } from "./scope.js";
import { obstacles } from "./tenants.js";

/** @typedef {import("./api.js").Job} Job */
/** @typedef {import("./scope.js").Scope} Scope */
/** Asks whether to change some jobs of a queue or a tenant, and returns true if they were changed. which describes the jobs. @typedef {(scope: Scope, jobs: Job[], which?: string) => Promise<boolean>} Action */

/** How many jobs a dialog lists, and how many one request changes. */
const listed = 5, batchSize = 500;

/** Returns false if path has nothing, or a recipe other than a queue. @param {string} path @param {AbortSignal} [signal] */
export const isQueue = (path, signal) => get(`${at(path, "recipes")}?here&kind=queue`, signal)
  .then((found) => found.total > 0, (e) => e.code !== "NoNode" && orNull()(e) === null);

/** Counts the jobs for each value of a field, largest first. The jobs without that field count as "". @param {Job[]} jobs @param {"tenant" | "source"} field */
function countBy(jobs, field) {
  /** @type {Map<string, number>} */
  const counts = new Map();
  for (const { [field]: value = "" } of jobs) counts.set(value, (counts.get(value) ?? 0) + 1);
  return [...counts].sort((a, b) => b[1] - a[1]);
}

/** Says whose jobs these are, unless none of them has a tenant. @param {Job[]} jobs */
function owners(jobs) {
  const all = countBy(jobs, "tenant"), tenants = all.filter(([name]) => name), without = all.find(([name]) => !name)?.[1];
  const parts = tenants.slice(0, listed).map(([name, n]) => [h("strong", null, h("bdi", null, nameOf(name))), all.length > 1 && ` (${count(n)})`]);
  if (tenants.length > listed) parts.push([`and ${count(tenants.length - listed)} more`]);
  return tenants.length > 0 && h("p", { "data-tenants": true }, tenants.length > 1 ? `${count(tenants.length)} tenants: ` : "Tenant: ",
    parts.flatMap((part, i) => [i > 0 && ", ", ...part]), !!without && `, and ${many(without, "job")} without a tenant`);
}

/** Says which queues the dead letters among the jobs came from. Several queues can share a dead-letter queue, so that is a warning. @param {Job[]} jobs */
function sources(jobs) {
  const all = countBy(jobs, "source").filter(([path]) => path);
  return all.length > 0 && h("p", { "data-sources": true, class: all.length > 1 ? "note" : undefined }, all.length > 1 ? `Dead letters of ${count(all.length)} queues: ` : "Source: ",
    all.flatMap(([path, n], i) => [i > 0 && ", ", h("strong", null, path), n < jobs.length && ` (${count(n)})`]));
}

/** Shows the first few jobs, and the tenants and sources of all of them. @param {Job[]} jobs */
const list = (jobs) => [h("ul", { class: "plain" },
  jobs.slice(0, listed).map((job) => h("li", null, [job.id, job.kind].map((text) => text && h("strong", null, `${text} `)), h("code", null, shorten(shownArgs(job), 100)))),
  jobs.length > listed && h("li", { class: "fine" }, `and ${count(jobs.length - listed)} more`)), owners(jobs), sources(jobs)];

const these = (/** @type {Job[]} */ jobs, noun = "job") => (jobs.length === 1 ? `this ${noun}` : many(jobs.length, noun));

/**
 * Returns a function that changes jobs, a batch at a time. If that function throws, calling it again continues with the batch that failed.
 * The member rejects a batch that has a job of another tenant than the scope's.
 * @param {Scope} scope @param {string} what the route @param {Job[]} jobs @param {string} done says what has happened to a job
 * @returns {(progress: (text: string) => void, options: object) => Promise<import("./action.js").Outcome>}
 */
function inBatches(scope, what, jobs, done) {
  const names = [...new Set(jobs.map((job) => job.name))];
  let sent = 0, changed = 0, warning = "";
  return async (progress, options) => {
    for (; sent < names.length; sent += batchSize) {
      if (sent) progress(`${count(changed)} of ${many(jobs.length, "job")} ${done}…`);
      try {
        const answer = await call("POST", `${at(scope.path, what)}?wait=25s`, { body: JSON.stringify({ tenant: scope.tenant, jobs: names.slice(sent, sent + batchSize), ...options }), timeout: 30 });
        changed += answer.count ?? answer.moved;
        warning ||= answer.warning;
      } catch (e) {
        if (!(e instanceof Problem)) throw e;
        changed += e.count;
        if (e.code !== "NoNode" && e.code !== "Claimed") throw new Error(changed ? `${many(changed, "job")} ${done} so far. ${e.message}` : e.message);
      }
    }
    const text = `${many(changed, "job")} ${done}.`;
    return changed >= names.length ? outcomeOf(text, { warning }) : { warning: `${text} ${changed ? "The rest" : names.length > 1 ? "They" : "It"} had become due, started or left the queue in the meantime.` };
  };
}

/** @type {Action} */
export function runNow(scope, jobs, which = these(jobs)) {
  const change = inBatches(scope, "run-now", jobs, "made due");
  return confirmAction({ title: `Run ${which} now?`, label: "Run now", run: (progress) => change(progress, { follow: true }),
    body: [...list(jobs), h("p", null, "The delay ends. Attempts, id and order key stay, and pauses, holds and limits still apply."), obstacles(jobs, () => scope.path)] });
}

/** @type {Action} */
export function purge(scope, jobs, which = these(jobs)) {
  const change = inBatches(scope, "purge", jobs, "deleted");
  return confirmAction({ title: `Delete ${which}?`, label: "Delete", danger: true, run: (progress) => change(progress, { follow: true }),
    body: [...list(jobs), h("p", null, "A deleted job never runs. This cannot be undone.")] });
}

/** @type {Action} */
export function redrive(scope, jobs, which = these(jobs, "dead letter")) {
  const change = inBatches(scope, "redrive", jobs, "redriven"), to = pathInput({ name: "to" });
  const notes = obstacles(jobs, (job) => job.source ?? "");
  to.oninput = () => { notes.style.display = to.value && "none"; }; // they are about the sources
  let warned = "";
  const run = async (/** @type {(text: string) => void} */ progress) => {
    if (to.value && to.value !== warned && !await isQueue(to.value)) {
      warned = to.value;
      throw new Error(`No job or worker is at ${to.value}, so nothing was moved. Check the path, or confirm again to redrive there anyway.`);
    }
    return change(progress, { to: to.value || undefined });
  };
  return confirmAction({ title: `Redrive ${which}?`, label: "Redrive", run, body: [
    ...list(jobs), h("p", null, `${jobs.length > 1 ? "Each" : "It"} returns to ${countBy(jobs, "source").length === 1 && jobs[0].source || "the queue that it came from"} with no attempts.`),
    h("label", null, "Send to another queue instead (optional)", to), notes,
  ] });
}

/**
 * Lists all jobs with a status, and passes them to an action. Jobs that arrive while its dialog is open are therefore left alone.
 * @param {Action} action @param {Scope} scope @param {string} status @param {AbortSignal} signal
 */
export function forAll(action, scope, status, signal) {
  const noun = status === "failed" ? "dead letter" : `${status} job`;
  const load = async () => {
    /** @type {Job[]} */
    const jobs = [];
    let after = "";
    do {
      /** @type {import("./api.js").JobPage} */
      const page = await get(routeOf(scope, "queues", { status, after, limit: "1000" }), signal);
      for (const job of page.jobs) jobs.push(jobs.length < listed ? job : { ...job, data: "", error: "" }); // the dialog shows only the first ones
      after = page.next ?? "";
    } while (after);
    return jobs;
  };
  return prepare(`Listing the ${noun}s…`, load, (jobs) =>
    (jobs.length ? action(scope, jobs, `${jobs.length > 1 ? "all " : ""}${many(jobs.length, noun)} of ${describe(scope)}`) : say(`There are no ${noun}s.`)));
}

/** Asks whether to cancel a running job, and cancels it. @param {string} path @param {Job} job a job that has an ID or a tenant */
export function cancel(path, job) {
  const route = job.id ? jobRoute(path, job.id) : routeOf({ path }, "jobs", { job: job.name });
  const run = async () => {
    if (job.id) {
      const now = await get(route).catch(orNull("NoNode")); // the ID may belong to a newer job by now
      if (!now?.name || keyOf(now) !== keyOf(job)) return { warning: "The job had ended in the meantime." };
    }
    const canceled = await call("DELETE", route).then(() => true, orNull("NoNode"));
    return canceled ? "Job canceled." : { warning: "The job was not canceled, because its run had ended in the meantime." };
  };
  return confirmAction({ title: "Cancel this job?", label: "Cancel the job", danger: true, run,
    body: [...list([job]), h("p", null, "It is not retried. If it is running, its worker is told to stop.")] });
}
