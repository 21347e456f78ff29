// SPDX-License-Identifier: Apache-2.0
// The list of queues, and the jobs or dead letters of one.
import { at, call } from "./api.js";
import { ask, attempt, count, duration, h, href, many, moment, say, since, znodeLink } from "./dom.js";
import { pagedTable, total } from "./table.js";

/** @typedef {import("./app.js").Context} Context */
/** @typedef {import("./api.js").Job} Job */
/** @typedef {import("./api.js").JobPage} JobPage */
/** @typedef {import("./api.js").RecipePage} RecipePage */

/** The characters of a job that its row shows. The tree shows all. */
const shownData = 300;

const queueLink = (/** @type {string} */ path) => h("a", { class: "path", href: href("queues", path) }, path);
const pathInput = (/** @type {object} */ props) => h("input", { pattern: "/.*[^\\/]", placeholder: "/app/jobs", ...props });

/** @param {HTMLElement} page @param {Context} ctx */
export function queues(page, ctx) {
  const path = decodeURIComponent(ctx.rest);
  if (path.length > 1) return queue(page, ctx, path);
  const list = h("section", { "aria-live": "off" });
  const table = pagedTable(list, ctx, {
    route: "recipes/",
    query: { kind: "queue" },
    columns: ["Queue", "Jobs", "Claimed", "Oldest waiting", "Dead letters"],
    summary: (/** @type {RecipePage} */ found) => total(found, "queue"),
    empty: "No queue has jobs.",
    rows: (found) => found.recipes.map((r) => h("tr", { "data-key": r.path },
      h("td", { class: "wrap" }, r.layout ? queueLink(r.path) : znodeLink(r.path)),
      h("td", { "data-label": "jobs" }, count(r.items ?? 0)), h("td", { "data-label": "claimed" }, count(r.taken ?? 0)),
      h("td", { "data-label": "oldest" }, r.ageSeconds ? duration(r.ageSeconds) : "–"),
      h("td", { "data-label": "dead letters" }, r.deadLetters ? h("span", { class: "chip bad" }, count(r.deadLetters)) : "0"))),
  });
  const add = async () => {
    const to = await enqueue("");
    if (to) location.hash = href("queues", to);
  };
  page.append(h("div", { class: "bar" }, h("h1", null, "Queues"), table.filter("Filter by path"),
    h("button", { "data-enqueue": true, hidden: !ctx.may("write"), onclick: add }, "Enqueue")), list);
}

/**
 * Asks for a job and enqueues it. After an error it asks again, with what was typed.
 * @param {string} path the queue, or "" to ask for that too
 * @returns {Promise<string>} the queue; "" if the dialog was canceled
 */
async function enqueue(path) {
  const to = pathInput({ name: "queue", required: true, value: path });
  const data = h("textarea", { name: "job", rows: 6, spellcheck: "false" }), json = h("input", { type: "checkbox", checked: true });
  const key = h("input", { name: "key" }), delay = h("input", { name: "delay", placeholder: "30s" });
  for (let problem = ""; ; ) {
    const yes = await ask(path ? `Enqueue a job in ${path}` : "Enqueue a job", [
      !path && h("label", null, "Queue", to), h("label", null, "Job", data), h("label", { class: "check" }, json, "Must be valid JSON"),
      h("label", null, "Deduplication key (optional, remembered for an hour)", key), h("label", null, "Delay (optional)", delay),
      problem && h("p", { class: "note bad", role: "alert" }, problem),
    ], [{ label: "Enqueue", value: "yes" }]);
    if (!yes) return "";
    try {
      if (json.checked) JSON.parse(data.value);
      const query = new URLSearchParams({ ...(key.value && { key: key.value }), ...(delay.value && { delay: delay.value }) });
      const { added } = await call("POST", `${at(to.value, "queues")}?${query}`, { body: data.value });
      say(added ? "Job enqueued." : "Not enqueued: a job with this key was enqueued before.");
      return to.value;
    } catch (e) {
      problem = /** @type {Error} */ (e).message;
    }
  }
}

/** @param {Job} job @param {number} now */
function state(job, now) {
  if (job.claimed) return h("span", { class: "chip queue" }, "claimed");
  if (job.source) return h("span", { class: "chip bad" }, "dead letter");
  if (job.due && Date.parse(job.due) > now) return h("span", { class: "chip", title: moment(job.due) }, `due in ${duration((Date.parse(job.due) - now) / 1000)}`);
  return h("span", { class: "chip" }, "waiting");
}

/** The jobs of one queue. @param {HTMLElement} page @param {Context} ctx @param {string} path */
function queue(page, ctx, path) {
  const redrive = async (/** @type {Job | null} */ job) => {
    const to = pathInput({ name: "to", placeholder: "" });
    const yes = await ask(job ? "Redrive this dead letter?" : `Redrive all dead letters of ${path}?`, [
      h("p", null, job ? `It returns to ${job.source} with no attempts.` : "Each returns to the queue that it came from, with no attempts."),
      h("label", null, "Send to another queue instead (optional)", to),
    ], [{ label: "Redrive", value: "yes" }]);
    if (!yes) return;
    try {
      const body = JSON.stringify({ ...(job ? { jobs: [job.name] } : { all: true }), to: to.value || undefined });
      const { moved } = await call("POST", at(path, "redrive"), { body });
      say(`${many(moved, "job")} redriven.`);
    } catch (e) {
      say(/** @type {Error} */ (e).message, true);
    }
    table.refresh();
  };
  const remove = async (/** @type {Job} */ job) => {
    const yes = await ask("Delete this job?", [h("p", null, "It will never run. This cannot be undone."), h("code", { class: "error" }, job.name)], [{ label: "Delete", value: "yes", kind: "danger" }]);
    if (yes) await attempt(call("DELETE", `${at(path, "queues")}?job=${encodeURIComponent(job.name)}`), "Job deleted.");
    table.refresh();
  };

  const row = (/** @type {Job} */ job, /** @type {JobPage} */ of) => {
    const now = Date.parse(of.now), znode = `${path}${of.layout === "kazoo" ? "/entries" : ""}/${job.name}`;
    return h("tr", { "data-key": job.name },
      h("td", { class: "wide" }, h("code", { class: "job" }, job.data.length > shownData ? `${job.data.slice(0, shownData)}…` : job.data),
        job.encoding === "base64" && h("span", { class: "chip" }, "base64"), h("p", { class: "fine" }, znodeLink(znode, job.name))),
      h("td", null, state(job, now)), h("td", { "data-label": "age", title: moment(job.created), class: "nowrap" }, since(job.created, now)),
      h("td", { "data-label": "attempts" }, count(job.attempts)),
      h("td", { class: "wide" }, job.error && h("p", { class: "error" }, job.error), job.source && h("p", { class: "fine" }, "source ", queueLink(job.source))),
      h("td", { class: "actions" }, ctx.may("write") && !job.claimed && [
        job.source && h("button", { "data-redrive": true, onclick: () => redrive(job) }, "Redrive"),
        h("button", { class: "quiet danger", onclick: () => remove(job) }, "Delete"),
      ]));
  };
  const list = h("section", { "aria-live": "off" });
  const table = pagedTable(list, ctx, {
    route: at(path, "queues"),
    columns: ["Job", "State", "Age", "Attempts", "Error", ""],
    summary: (/** @type {JobPage} */ q) => [
      h("p", { class: "fine" }, `${many(q.items ?? 0, "job")}, ${count(q.taken ?? 0)} claimed, ${many(q.deadLetters ?? 0, "dead letter")}`),
      ctx.may("write") && !!q.deadLetters && h("button", { "data-redrive-all": true, onclick: () => redrive(null) }, "Redrive all"),
    ],
    empty: "This queue is empty.",
    rows: (q) => q.jobs.map((job) => row(job, q)),
  });
  page.append(h("p", null, h("a", { href: "#/queues" }, "← Queues")),
    h("div", { class: "bar" }, h("h1", { title: path }, path), h("span", { class: "space" }),
      h("button", { "data-enqueue": true, hidden: !ctx.may("write"), onclick: () => enqueue(path).then(table.refresh) }, "Enqueue")),
    list);
}
