// SPDX-License-Identifier: Apache-2.0
// The settings of a queue and of its tenants: badges that show them, and buttons that change them.
import { attempt, confirmAction, outcomeOf } from "./action.js";
import { call } from "./api.js";
import { count, h, many, moment } from "./dom.js";
import { describe, hrefOf, queueLink, routeOf } from "./scope.js";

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
  !!t.limit && h("span", { class: "chip" }, `${prefix}limit ${count(t.limit)}${t.limitInherited ? ", inherited" : ""}`),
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

/** The highest limit that a queue accepts. */
const maxLimit = 2 ** 31 - 1;

/** @param {Scope} scope @param {string} setting @param {number | undefined} value @param {string} label @param {string} [title] */
function setLimit(scope, setting, value, label, title = `Limit ${describe(scope)}`) {
  const n = h("input", { name: "limit", type: "number", min: 0, max: maxLimit, required: true, value: value ?? 0 });
  const run = () => patch(scope, { [setting]: n.valueAsNumber }, n.valueAsNumber ? "Limit set." : scope.tenant ? "The tenant has no limit of its own." : "There is no limit.");
  return confirmAction({ title, label: "Set limit", run, body: [h("label", null, label, n)] });
}

/**
 * Decides which settings the page of one queue offers, and makes their buttons.
 * No job runs in a dead-letter queue, so a pause or a limit would have no effect there. Its page links to the sources of the dead letters instead, and offers only to undo a setting.
 */
export class Controls {
  #ctx;
  #button;
  #path;
  /** Whether the queue has been seen with dead letters, and whether with a running job. A dead-letter queue stays one when it has been emptied. */
  #hadDeadLetters = false;
  #hadWorker = false;
  /** @type {Set<string>} */
  #sources = new Set();

  /** @param {import("./app.js").Context} ctx @param {Button} button @param {string} path */
  constructor(ctx, button, path) {
    this.#ctx = ctx;
    this.#button = button;
    this.#path = path;
  }

  /** Takes in the queue's latest state. @param {import("./api.js").JobPage} q */
  update(q) {
    this.#hadDeadLetters ||= !!q.deadLetters;
    this.#hadWorker ||= !!q.taken;
    for (const { source } of q.jobs) if (source) this.#sources.add(source);
  }

  get #parked() {
    return this.#hadDeadLetters && !this.#hadWorker;
  }

  /** Whether the user may change the settings, and a change would have an effect. */
  get offered() {
    return this.#ctx.may("write") && !this.#parked;
  }

  /** Returns a note that says where to control a tenant, if that is not in this queue. @param {string} [tenant] */
  elsewhere(tenant) {
    const links = [...this.#sources].sort().flatMap((path, i) => [i ? ", " : ": ", queueLink({ path, tenant })]);
    if (!links.length) links.push(". Each names it in the ", h("a", { href: hrefOf({ path: this.#path, tenant }, { status: "failed" }) }, "list of dead letters"));
    return this.#parked && h("p", { class: "note", "data-sources": true }, `Dead letters do not run here. To pause, limit or delete ${tenant ? "this" : "a"} tenant, open the queue that they came from`, links);
  }

  /** Returns the buttons that pause the queue and set its limit. @param {QueueState} q */
  queueButtons(q) {
    const scope = { path: this.#path };
    return [
      this.#offers(q.paused) && this.#button("pause", q.paused ? "Resume queue" : "Pause queue", () => (q.paused ? resume : pause)(scope)),
      this.#offers(q.limit) && this.#button("limit", "Limit queue", () => setLimit(scope, "limit", q.limit, "Jobs that may run at a time, on all workers together (0 for no limit)")),
    ];
  }

  /** Returns the button that sets the queue's limit for each tenant. @param {QueueState} q */
  eachTenantButton(q) {
    const path = this.#path, label = "Jobs that may run at a time, for each tenant without a limit of its own (0 for no limit)";
    return this.#offers(q.tenantLimit) && this.#button("limit-each", "Limit each tenant", () => setLimit({ path }, "tenantLimit", q.tenantLimit, label, `Limit each tenant of ${path}`));
  }

  /** Returns the buttons that pause a tenant and set its limit. A held tenant can still be paused, because its hold will end. @param {Tenant} t @param {QueueState} q */
  tenantButtons(t, q) {
    const scope = { path: this.#path, tenant: t.name }, own = t.limitInherited ? 0 : t.limit;
    const label = `Jobs of this tenant that may run at a time (0 ${q.tenantLimit ? `to use the queue's limit for each tenant, which is now ${count(q.tenantLimit)}` : "for no limit of its own"})`;
    return [
      this.#ctx.may("write") && (t.paused || t.heldUntil) && this.#button("resume-tenant", t.paused ? "Resume" : "End hold", () => resume(scope)),
      this.offered && !t.paused && this.#button("pause-tenant", "Pause", () => pause(scope)),
      this.#offers(own) && this.#button("limit-tenant", "Set limit", () => setLimit(scope, "limit", own, label)),
    ];
  }

  /** Reports whether to offer the button for a setting. @param {boolean | number | undefined} value is the setting's current value */
  #offers(value) {
    return value ? this.#ctx.may("write") : this.offered;
  }
}
