// SPDX-License-Identifier: Apache-2.0
// The actions on existing jobs. Each one gets a list of jobs, shows it in a dialog, and sends the names of exactly those jobs.
import { attempt, confirmAction, outcomeOf } from "./action.js";
import { at, call, get, orNull, Problem } from "./api.js";
import { count, h, many } from "./dom.js";
import { pathInput } from "./enqueue.js";
import { jobRoute, keyOf, shorten, shownArgs } from "./jobs.js";

/** @typedef {import("./api.js").Job} Job */
/** Asks whether to change some jobs of the queue at path, and returns true if they were changed. which describes the jobs. @typedef {(path: string, jobs: Job[], which?: string) => Promise<boolean>} Action */

/** How many jobs a dialog lists, and how many one request changes. */
const listed = 5, batchSize = 500;

/** Returns false if path has nothing, or a recipe other than a queue. @param {string} path @param {AbortSignal} [signal] */
export const isQueue = (path, signal) => get(`${at(path, "recipes")}?here&kind=queue`, signal)
  .then((found) => found.total > 0, (e) => e.code !== "NoNode" && orNull()(e) === null);

/** @param {Job[]} jobs */
const list = (jobs) => h("ul", { class: "plain" },
  jobs.slice(0, listed).map((job) => h("li", null, [job.id, job.kind].map((text) => text && h("strong", null, `${text} `)), h("code", null, shorten(shownArgs(job), 100)))),
  jobs.length > listed && h("li", { class: "fine" }, `and ${count(jobs.length - listed)} more`));

const these = (/** @type {Job[]} */ jobs, noun = "job") => (jobs.length === 1 ? `this ${noun}` : many(jobs.length, noun));

/**
 * Returns a function that changes jobs, a batch at a time. If that function throws, calling it again continues with the batch that failed.
 * @param {string} route @param {Job[]} jobs @param {string} done says what has happened to a job
 * @returns {(progress: (text: string) => void, options: object) => Promise<import("./action.js").Outcome>}
 */
function inBatches(route, jobs, done) {
  const names = [...new Set(jobs.map((job) => job.name))];
  let sent = 0, changed = 0, warning = "";
  return async (progress, options) => {
    for (; sent < names.length; sent += batchSize) {
      if (sent) progress(`${count(changed)} of ${many(jobs.length, "job")} ${done}…`);
      try {
        const answer = await call("POST", `${route}?wait=25s`, { body: JSON.stringify({ jobs: names.slice(sent, sent + batchSize), ...options }), timeout: 30 });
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
export function runNow(path, jobs, which = these(jobs)) {
  const change = inBatches(at(path, "run-now"), jobs, "made due");
  return confirmAction({ title: `Run ${which} now?`, label: "Run now", run: (progress) => change(progress, { follow: true }),
    body: [list(jobs), h("p", null, "The delay ends, and the next free worker takes over. Attempts, id and order key stay.")] });
}

/** @type {Action} */
export function purge(path, jobs, which = these(jobs)) {
  const change = inBatches(at(path, "purge"), jobs, "deleted");
  return confirmAction({ title: `Delete ${which}?`, label: "Delete", danger: true, run: (progress) => change(progress, { follow: true }),
    body: [list(jobs), h("p", null, "A deleted job never runs. This cannot be undone.")] });
}

/** @type {Action} */
export function redrive(path, jobs, which = these(jobs, "dead letter")) {
  const change = inBatches(at(path, "redrive"), jobs, "redriven"), to = pathInput({ name: "to" }), sources = new Set(jobs.map((job) => job.source));
  let warned = "";
  const run = async (/** @type {(text: string) => void} */ progress) => {
    if (to.value && to.value !== warned && !await isQueue(to.value)) {
      warned = to.value;
      throw new Error(`No job or worker is at ${to.value}, so nothing was moved. Check the path, or confirm again to redrive there anyway.`);
    }
    return change(progress, { to: to.value || undefined });
  };
  return confirmAction({ title: `Redrive ${which}?`, label: "Redrive", run, body: [
    list(jobs), h("p", null, `${jobs.length > 1 ? "Each" : "It"} returns to ${sources.size === 1 && jobs[0].source || "the queue that it came from"} with no attempts.`),
    h("label", null, "Send to another queue instead (optional)", to),
  ] });
}

/**
 * Lists all jobs that match some filters, and passes them to an action. Jobs that arrive while its dialog is open are therefore left alone.
 * @param {Action} action @param {string} path @param {{[name: string]: string}} filters @param {AbortSignal} signal
 */
export async function forAll(action, path, filters, signal) {
  const noun = filters.status === "failed" ? "dead letter" : `${filters.status} job`;
  /** @type {Promise<boolean> | undefined} */
  let acted;
  await attempt(`Listing the ${noun}s…`, async () => {
    /** @type {Job[]} */
    const jobs = [];
    let after = "";
    do {
      /** @type {import("./api.js").JobPage} */
      const page = await get(`${at(path, "queues")}?${new URLSearchParams({ ...filters, after, limit: "1000" })}`, signal);
      for (const job of page.jobs) jobs.push(jobs.length < listed ? job : { ...job, data: "", error: "" }); // the dialog shows only the first ones
      after = page.next ?? "";
    } while (after);
    if (!jobs.length) return `There are no ${noun}s.`;
    acted = action(path, jobs, `${jobs.length > 1 ? "all " : ""}${many(jobs.length, noun)} of ${filters.tenant ? `the tenant ${filters.tenant} in ` : ""}${path}`);
  });
  return acted;
}

/** Asks whether to cancel a running job, and cancels it. @param {string} path @param {Job} job a job that has an ID */
export function cancel(path, job) {
  const route = jobRoute(path, job.id ?? "");
  const run = async () => {
    const now = await get(route).catch(orNull("NoNode")); // the ID may belong to a newer job by now
    if (!now?.name || keyOf(now) !== keyOf(job)) return { warning: "The job had ended in the meantime." };
    await call("DELETE", route);
    return "Job canceled.";
  };
  return confirmAction({ title: "Cancel this job?", label: "Cancel the job", danger: true, run,
    body: [list([job]), h("p", null, "It is not retried. If it is running, its worker is told to stop.")] });
}
