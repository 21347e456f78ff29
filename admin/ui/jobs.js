// SPDX-License-Identifier: Apache-2.0
// The actions on a queue's jobs: enqueue, find by ID, run now, cancel and delete.
import { at, call, get } from "./api.js";
import { ask, attempt, count, duration, h, many, moment, render, say, since } from "./dom.js";
import { failed } from "./table.js";

/** @typedef {import("./app.js").Context} Context */
/** @typedef {import("./api.js").JobState} JobState */

export const pathInput = (/** @type {object} */ props) => h("input", { pattern: "/.*[^\\/]", placeholder: "/app/jobs", ...props });

const jobRoute = (/** @type {string} */ path, /** @type {string} */ id) => `${at(path, "jobs")}?${new URLSearchParams({ id })}`;

/** The options in the enqueue dialog. Each entry has a query parameter, a label and an example value. */
const enqueueOptions = [
  ["id", "Id", ""], ["keep", "Keep its outcome for", "24h"],
  ["orderKey", "Order key", ""], ["priority", "Priority (lower goes first)", "0"],
  ["key", "Deduplication key", ""], ["window", "Remember that key for", "1h"],
  ["delay", "Delay", "30s"],
];

/**
 * Shows a dialog for a new job, and enqueues the job. After an error, it shows the dialog again with the user's input preserved.
 * @param {string} path the queue's path, or "" to let the user enter it
 * @returns {Promise<string>} the queue's path, or "" if the dialog was canceled
 */
export async function enqueue(path) {
  const to = pathInput({ name: "queue", required: true, value: path });
  const data = h("textarea", { name: "job", rows: 4, spellcheck: "false" }), json = h("input", { type: "checkbox", checked: true });
  const inputs = enqueueOptions.map(([name, , example]) => h("input", { name, placeholder: example && `such as ${example}` }));
  for (let problem = ""; ; ) {
    const yes = await ask(path ? `Enqueue a job in ${path}` : "Enqueue a job", [
      !path && h("label", null, "Queue", to), h("label", null, "Job", data), h("label", { class: "check" }, json, "Must be valid JSON"),
      h("div", { class: "options", role: "group", "aria-label": "Options" }, inputs.map((input, i) => h("label", null, enqueueOptions[i][1], input))),
      problem && h("p", { class: "note bad", role: "alert" }, problem),
    ], [{ label: "Enqueue", value: "yes" }]);
    if (!yes) return "";
    try {
      if (json.checked) JSON.parse(data.value);
      const query = new URLSearchParams(inputs.filter((input) => input.value).map((input) => [input.name, input.value]));
      const { added } = await call("POST", `${at(to.value, "queues")}?${query}`, { body: data.value });
      say(added ? "Job enqueued." : "Not enqueued: its id or its deduplication key is in use.");
      return to.value;
    } catch (e) {
      problem = /** @type {Error} */ (e).message;
    }
  }
}

/** @param {string} path @param {JobState} job a job that has an ID */
export async function cancel(path, { id = "" }) {
  const yes = await ask("Cancel this job?", [h("p", null, "It is not retried. If it is running, its worker is told to stop."), h("code", { class: "error" }, id)], [{ label: "Cancel the job", value: "yes", kind: "danger" }]);
  if (yes) await attempt(call("DELETE", jobRoute(path, id)), "Job canceled.");
}

/** @type {{[status: string]: string}} */
const chips = { running: "chip queue", done: "chip leader", failed: "chip bad" };

/** @param {JobState} job @param {number} now */
export function state(job, now) {
  if (job.status === "delayed" && job.due) {
    const left = duration((Date.parse(job.due) - now) / 1000);
    return h("span", { class: job.attempts ? "chip lock" : "chip", title: moment(job.due) }, job.attempts ? `retry in ${left}` : `due in ${left}`);
  }
  return h("span", { class: chips[job.status] ?? "chip" }, job.source && !job.claimed ? "dead letter" : job.status);
}

/** Shows which instance is running a job, and for how long it has been running. @param {JobState} job @param {number} now */
export const runner = ({ runner = "", started }, now) => started &&
  h("p", { class: "fine", title: `${runner}, since ${moment(started)}` }, runner && `on ${runner.split(" ")[0]} `, h("span", { class: "nowrap" }, `for ${since(started, now)}`));

/**
 * Sends a request that changes many jobs, and tells the user how many were changed.
 * @param {string} route @param {object} selection @param {string} done
 */
async function change(route, selection, done) {
  try {
    say(`${many((await call("POST", route, { body: JSON.stringify(selection) })).count, "job")} ${done}.`);
  } catch (e) {
    const p = /** @type {import("./api.js").Problem} */ (e), missed = "jobs" in selection && ["NoNode", "Claimed"].includes(p.code);
    say(missed ? `${many(p.count ?? 0, "job")} ${done}. The rest had started or moved meanwhile.` : p.message, true);
  }
}

/** @param {string} path @param {string} which describes the jobs in the confirmation dialog @param {object} selection */
export async function runNow(path, which, selection) {
  const yes = await ask(`Run ${which} now?`, [h("p", null, "The delay ends, and the next free worker takes over. Attempts, id and order key stay.")], [{ label: "Run now", value: "yes" }]);
  if (yes) await change(at(path, "run-now"), selection, "made due");
}

/** @param {string} path @param {string} which describes the jobs in the confirmation dialog @param {object} selection */
export async function purge(path, which, selection) {
  const yes = await ask(`Delete ${which}?`, [h("p", null, "A deleted job never runs. This cannot be undone.")], [{ label: "Delete", value: "yes", kind: "danger" }]);
  if (yes) await change(at(path, "purge"), selection, "deleted");
}

/** Counts the jobs with the given status, and deletes them if the user confirms. @param {string} path @param {string} status */
export async function purgeAll(path, status) {
  try {
    const found = await get(`${at(path, "queues")}?${new URLSearchParams({ status, limit: "1", count: "true" })}`);
    await purge(path, `${found.count > 1 ? "all " : ""}${many(found.count, status === "failed" ? "dead letter" : `${status} job`)} of ${path}`, { status });
  } catch (e) {
    say(/** @type {Error} */ (e).message, true);
  }
}

/** Lists the options with which a job was enqueued. @param {JobState} job */
export const options = (job) => [job.id && `id ${job.id}`, job.orderKey && `order key ${job.orderKey}`, job.priority && `priority ${job.priority}`].filter((o) => o);

/** @param {JobState} job @param {number} now */
function facts(job, now) {
  const bytes = (/** @type {string | undefined} */ text, /** @type {string | undefined} */ encoding) => text && [h("code", null, text), encoding === "base64" && h("span", { class: "chip" }, "base64")];
  /** @type {[string, any][]} */
  const all = [
    ["Kind", job.kind], ["Running", runner(job, now)], ["Attempts", count(job.attempts)], ["Order key", job.orderKey], ["Priority", job.priority], ["Job", bytes(job.data, job.encoding)],
    ["Last error", job.error && h("p", { class: "error" }, job.error)], ["Result", bytes(job.result, job.resultEncoding)],
  ];
  return h("dl", { class: "facts" }, all.flatMap(([name, value]) => (value ? [h("dt", null, name), h("dd", null, value)] : [])));
}

/**
 * Creates a search box for a job ID, and a card that keeps showing the current state of that job.
 * @param {Context} ctx
 * @param {string} path the queue
 * @param {() => void} changed is called when the job was canceled or made due
 * @param {(job: JobState) => Promise<void>} redrive
 */
export function jobFinder(ctx, path, changed, redrive) {
  let id = "";
  const card = h("section", null), input = h("input", { type: "search", placeholder: "Find a job by its id", "aria-label": "Job id" });
  const frame = (/** @type {any[]} */ ...content) => h("article", { class: "card found" }, ...content);
  const now = () => Date.parse(ctx.status()?.now ?? "");
  const show = (/** @type {JobState} */ job) => frame(
    h("header", null, h("h2", null, job.id), state(job, now()), h("span", { class: "space" }),
      ctx.may("write") && job.status === "delayed" && h("button", { "data-run": true, onclick: () => runNow(path, "this job", { id: job.id }).then(refresh).then(changed) }, "Run now"),
      ctx.may("write") && job.data !== undefined && (job.source
        ? h("button", { "data-redrive": true, onclick: () => redrive(job).then(refresh) }, "Redrive")
        : h("button", { class: "quiet danger", "data-cancel": true, onclick: () => cancel(path, job).then(refresh).then(changed) }, "Cancel"))),
    facts(job, now()));
  const refresh = ctx.every(2000, async () => {
    const asked = id;
    const view = asked && await get(jobRoute(path, asked), ctx.signal).then(show, (e) =>
      (e.code === "NoNode" ? frame(h("p", null, "No job has this id. One that has ended is known only if its outcome is kept.")) : failed(e, ctx)));
    if (asked === id) render(card, view);
  });
  const find = (/** @type {Event} */ ev) => {
    ev.preventDefault();
    id = input.value;
    refresh();
  };
  input.oninput = (/** @type {Event} */ ev) => input.value || find(ev);
  return { form: h("form", { role: "search", onsubmit: find }, input), card };
}
