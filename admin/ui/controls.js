// SPDX-License-Identifier: Apache-2.0
// The settings of a queue and of its tenants: badges that show them, and buttons that change them.
import { attempt, confirmAction, outcomeOf, prepare } from "./action.js";
import { call, get } from "./api.js";
import { count, h, many, moment } from "./dom.js";
import { describe, routeOf } from "./scope.js";

/** @typedef {import("./api.js").QueueState} QueueState */
/** @typedef {import("./api.js").Tenant} Tenant */
/** @typedef {import("./scope.js").Scope} Scope */

/** Returns badges for anything that may keep a queue's jobs from running, such as a pause or a limit. @param {QueueState} q */
export const queueBadges = (q) => [
  q.paused && h("span", { class: "chip lock" }, "paused"),
  !!q.failing && h("span", { class: "chip bad", title: "Some jobs have had three attempts or more, and are retried." }, "failing"),
  !!q.limit && h("span", { class: "chip" }, `limit ${count(q.limit)}`),
  !!q.tenantLimit && h("span", { class: "chip" }, `limit ${count(q.tenantLimit)} for each tenant`),
  !!q.strayClaims && h("span", { class: "chip bad", title: "No session owns them, so they hold their jobs until you delete them from the queue's child znode taken." }, many(q.strayClaims, "stray claim")),
];

/** Returns badges for a tenant's pause, hold and limit. @param {Tenant} t @param {string} [prefix] tells them apart from the queue's badges */
export const tenantBadges = (t, prefix = "") => [
  t.paused && h("span", { class: "chip lock" }, `${prefix}paused`),
  t.heldUntil && h("span", { class: "chip lock" }, `${prefix}held until ${moment(t.heldUntil)}`),
  !!t.limit && h("span", { class: "chip" }, `${prefix}limit ${count(t.limit)}`),
];

/** Creates a button that calls refresh when its action has ended. @param {() => void} refresh */
export const buttonMaker = (refresh) => (/** @type {string} */ name, /** @type {string} */ label, /** @type {() => Promise<unknown>} */ act, kind = "") =>
  h("button", { [`data-${name}`]: true, class: kind, onclick: () => act().then(refresh) }, label);

/** @typedef {ReturnType<typeof buttonMaker>} Button */

/** @param {Scope} scope @param {object} change @param {string} done */
const patch = async (scope, change, done) => outcomeOf(done, await call("PATCH", routeOf(scope, "queues"), { body: JSON.stringify(change) }));

/** @param {Scope} scope */
const pause = (scope) => confirmAction({ title: `Pause ${describe(scope)}?`, label: "Pause", run: () => patch(scope, { paused: true }, "Paused."),
  body: [h("p", null, `${scope.tenant ? "None of its jobs" : "No job"} starts until you resume. Running jobs continue, and new ones can be enqueued.`)] });

/** @param {Scope} scope */
const resume = (scope) => attempt(`Resuming ${describe(scope)}…`, () => patch(scope, { paused: false }, scope.tenant ? `Resumed ${describe(scope)}.` : "Resumed."));

/** @param {Scope} scope @param {string} setting @param {number | undefined} value @param {string} label @param {string} [title] */
function setLimit(scope, setting, value, label, title = `Limit ${describe(scope)}`) {
  const n = h("input", { name: "limit", type: "number", min: 0, required: true, value: value ?? 0 });
  return confirmAction({ title, label: "Set limit", run: () => patch(scope, { [setting]: Number(n.value) }, "Limit set."), body: [h("label", null, label, n)] });
}

/** Returns the buttons that pause a queue and set its limit. @param {Button} button @param {string} path @param {QueueState} q */
export const queueButtons = (button, path, q) => [
  button("pause", q.paused ? "Resume queue" : "Pause queue", () => (q.paused ? resume : pause)({ path })),
  button("limit", "Limit queue", () => setLimit({ path }, "limit", q.limit, "Jobs that may run at a time, on all workers together (0 for no limit)")),
];

/** Returns the button that sets a queue's limit for each tenant. @param {Button} button @param {string} path @param {AbortSignal} signal */
export const eachTenantButton = (button, path, signal) => button("limit-each", "Limit each tenant", () =>
  prepare("Reading the limit…", () => get(routeOf({ path }, "queues", { limit: "1" }), signal), (/** @type {QueueState} */ q) =>
    setLimit({ path }, "tenantLimit", q.tenantLimit, "Jobs that may run at a time, for each tenant without a limit of its own (0 for no limit)", `Limit each tenant of ${path}`)));

/** Returns the buttons that pause a tenant and set its limit. A held tenant can still be paused, because its hold will end. @param {Button} button @param {string} path @param {Tenant} t */
export function tenantButtons(button, path, t) {
  const scope = { path, tenant: t.name };
  return [
    (t.paused || t.heldUntil) && button("resume-tenant", t.paused ? "Resume" : "End hold", () => resume(scope)),
    !t.paused && button("pause-tenant", "Pause", () => pause(scope)),
    button("limit-tenant", "Set limit", () => setLimit(scope, "limit", t.limit, "Jobs of this tenant that may run at a time (0 to use the queue's limit for each tenant, if it has one)")),
  ];
}
