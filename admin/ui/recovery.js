// SPDX-License-Identifier: Apache-2.0
// The dialog that forms a new quorum from the survivors.
import { attempt, confirmAction } from "./action.js";
import { call } from "./api.js";
import { duration, h, many, moment } from "./dom.js";

/** @typedef {{source: string, survivors: string[], voters: string[], lost: string[], zxid: string, time: string, waitMs: number}} Recovery */

/** @param {object} options @returns {Promise<Recovery>} */
const recover = (options) => call("POST", "recover-quorum", { body: JSON.stringify(options), timeout: 300 });

/** Shows what a recovery would do, and runs it after the operator has confirmed. @param {AbortSignal} left is aborted when the operator leaves the page */
export const recoverQuorum = (left) => attempt("Asking the members…", async () => {
  const plan = await recover({ dryRun: true });
  if (!left.aborted) confirmRecovery(plan);
});

/** @param {Recovery} plan */
function confirmRecovery(plan) {
  const wait = h("input", { name: "wait", type: "number", min: "1", max: "86400", required: true, value: String(Math.ceil(plan.waitMs / 1000)) });
  const body = [
    h("p", null, `${many(plan.survivors.length, "survivor")} will continue from the log of ${plan.source}. The voters will be ${plan.voters.join(", ")}.`),
    h("p", null, `Writes after zxid ${plan.zxid} (${moment(plan.time)}) may be lost, although they were acknowledged.`),
    h("p", null, `All sessions end. New ones wait for the longest session timeout, which is at most ${duration(plan.waitMs / 1000)}. If you enter too little, a lock may get a second holder. If the survivors know of a session with a longer timeout than you enter, new sessions wait for that long instead.`),
    h("label", null, "Longest session timeout, in seconds", wait),
    h("label", { class: "check" }, h("input", { name: "stopped", type: "checkbox", required: true }), `These members have stopped, and are not just partitioned: ${plan.lost.join(", ") || "none"}`),
  ];
  confirmAction({ title: "Recover the quorum?", body, label: "Recover", danger: true,
    run: () => recover({ lost: plan.lost, maxTimeoutMs: 1000 * Number(wait.value) }).then(() => "The quorum is recovered.") });
}
