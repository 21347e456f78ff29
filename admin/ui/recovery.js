// SPDX-License-Identifier: Apache-2.0
// The dialog that forms a new quorum from the survivors.
import { call } from "./api.js";
import { ask, attempt, duration, h, many, moment, say } from "./dom.js";

/** @typedef {{source: string, survivors: string[], voters: string[], lost: string[], zxid: string, time: string, waitMs: number}} Recovery */

/** @param {object} options @returns {Promise<Recovery>} */
const recover = (options) => call("POST", "recover-quorum", { body: JSON.stringify(options) });

/** Shows what a recovery would do, and does it once the operator has confirmed that. */
export async function recoverQuorum() {
  say("Asking the members…");
  let plan;
  try {
    plan = await recover({ dryRun: true });
  } catch (e) {
    return say(/** @type {Error} */ (e).message, true);
  }
  const wait = h("input", { name: "wait", type: "number", min: "1", max: "86400", required: true, value: String(Math.ceil(plan.waitMs / 1000)) });
  const yes = await ask("Recover the quorum?", [
    h("p", null, `${many(plan.survivors.length, "survivor")} will continue from the log of ${plan.source}. The voters will be ${plan.voters.join(", ")}.`),
    h("p", null, `Writes after zxid ${plan.zxid} (${moment(plan.time)}) may be lost, although they were acknowledged.`),
    h("p", null, `All sessions end. New ones wait for the longest session timeout, which is at most ${duration(plan.waitMs / 1000)}. If you enter too little, a lock may get a second holder.`),
    h("label", null, "Longest session timeout, in seconds", wait),
    h("label", { class: "check" }, h("input", { name: "stopped", type: "checkbox", required: true }), `These members have stopped, and are not just partitioned: ${plan.lost.join(", ") || "none"}`),
  ], [{ label: "Recover", value: "yes", kind: "danger" }]);
  if (yes) attempt(recover({ lost: plan.lost, maxTimeoutMs: 1000 * Number(wait.value) }), "The quorum is recovered.");
}
