// SPDX-License-Identifier: Apache-2.0
// The dialog that enqueues a job.
import { confirmAction } from "./action.js";
import { at, call, randomKey } from "./api.js";
import { h } from "./dom.js";
import { describe } from "./scope.js";

export const pathInput = (/** @type {object} */ props) => h("input", { pattern: "/.*[^\\/]", autocapitalize: "off", ...props });

/** The options in the dialog. Each entry has a query parameter, a label and an example value. */
const enqueueOptions = [
  ["id", "Id", ""], ["keep", "Keep its outcome for", "7d"],
  ["orderKey", "Order key", ""], ["priority", "Priority (lower goes first)", "0"],
  ["key", "Deduplication key", ""], ["window", "Remember that key for", "1h"],
  ["delay", "Delay", "30s"], ["tenant", "Tenant", ""],
];

/** Returns an option's value. Days become hours, because the API has no unit d, and a tenant loses the spaces that were pasted with it. @param {HTMLInputElement} input */
const valueOf = ({ name, value }) => (["keep", "window", "delay"].includes(name) ? value.trim().replace(/^(\d+)d/, (_, days) => `${24 * days}h`) : name === "tenant" ? value.trim() : value);

/**
 * Enqueues a job, and throws an error if it is a duplicate.
 * While the outcome is unknown, sessionStorage keeps the request's deduplication key. Repeating the request is therefore safe, even after a reload or on another member.
 * @param {string} path @param {URLSearchParams} query @param {string} data
 */
async function send(path, query, data) {
  const request = JSON.stringify(["zk-enqueue", path, String(query), data]), earlierKey = sessionStorage.getItem(request), key = earlierKey ?? `console-${randomKey()}`;
  sessionStorage.setItem(request, key);
  if (!query.has("key") && !query.has("window")) query.set("key", key);
  const { added } = await call("POST", `${at(path, "queues")}?${query}`, { body: data }).catch((e) => {
    if (!e.maybeApplied && !earlierKey) sessionStorage.removeItem(request);
    if (e.status === 409 && e.message.includes(" has the id ")) throw new Error(`Not enqueued: ${e.message} Choose another id, because all jobs of a queue share one set of ids.`);
    throw e.maybeApplied ? new Error(`${e.message} You can safely enqueue the same job again.`) : e;
  });
  sessionStorage.removeItem(request);
  if (added) return "Job enqueued.";
  if (!earlierKey) throw new Error("Not enqueued: its id or its deduplication key is in use.");
  return { warning: "Not enqueued again: either your earlier try has succeeded, or another job has its id or key." };
}

/**
 * Shows a dialog for a new job, and enqueues the job.
 * @param {import("./scope.js").Scope} scope if its path is "" or it has no tenant, the user can enter them
 * @returns {Promise<string>} the queue's path, or "" if the dialog was canceled
 */
export async function enqueue(scope) {
  const { path, tenant } = scope, options = enqueueOptions.filter(([name]) => !tenant || name !== "tenant");
  const to = pathInput({ name: "queue", required: true, placeholder: "/app/jobs", value: path });
  const data = h("textarea", { name: "job", rows: 4, spellcheck: "false" }), json = h("input", { type: "checkbox", checked: true });
  const inputs = options.map(([name, , example]) => h("input", { name, placeholder: example && `such as ${example}` }));
  const body = [
    !path && h("label", null, "Queue", to), h("label", null, "Job", data), h("label", { class: "check" }, json, "Must be valid JSON"),
    h("div", { class: "options", role: "group", "aria-label": "Options" }, inputs.map((input, i) => h("label", null, options[i][1], input))),
  ];
  const run = async () => {
    if (json.checked) JSON.parse(data.value);
    const query = new URLSearchParams(inputs.map((input) => [input.name, valueOf(input)]).filter(([, value]) => value));
    if (tenant) query.set("tenant", tenant);
    return send(to.value, query, data.value);
  };
  return await confirmAction({ title: path ? `Enqueue a job ${tenant ? "for" : "in"} ${describe(scope)}` : "Enqueue a job", body, label: "Enqueue", run }) ? to.value : "";
}
