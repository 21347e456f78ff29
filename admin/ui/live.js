// SPDX-License-Identifier: Apache-2.0
// Polling. All pages get their data through every(), so this module knows whether anything on the screen is out of date.

/** @typedef {{fn: Function, ms: number, since: number, loaded: boolean, error: string}} Poll */

/** How many milliseconds a refresh may be late before its data counts as old. */
const patience = 4000;

/** The most milliseconds until a failed refresh is repeated, so that a page does not report an outage long after its end. */
const retryAfter = 2000;

/** For how many milliseconds after the user returns to the browser tab old data is not reported as the member's fault. */
const catchUp = 1500;

let visibleSince = 0;
document.addEventListener("visibilitychange", () => { visibleSince = Date.now(); });

/** @type {Set<Poll>} */
const polls = new Set();

/**
 * Runs fn now, and again ms milliseconds after each run, until signal is aborted. Runs never overlap, and are skipped while the browser tab is hidden.
 * If fn throws or hangs, outdated() reports it until a run succeeds.
 * @param {number} ms @param {() => Promise<void> | void} fn @param {AbortSignal} [signal]
 * @returns {() => void} triggers an immediate run
 */
export function every(ms, fn, signal) {
  const poll = { fn, ms, since: Date.now(), loaded: false, error: "" };
  let timer = 0, running = false, again = false;
  const run = async () => {
    clearTimeout(timer);
    again = running; // if a run is in progress, repeat it, because its data may be outdated
    if (running || signal?.aborted || document.hidden) return;
    running = true;
    try {
      await fn();
      Object.assign(poll, { since: Date.now(), loaded: true, error: "" });
    } catch (e) {
      poll.error = /** @type {Error} */ (e).message;
    }
    running = false;
    if (!signal?.aborted) timer = setTimeout(run, again ? 0 : poll.error ? Math.min(ms, retryAfter) : ms);
  };
  polls.add(poll);
  signal?.addEventListener("abort", () => polls.delete(poll));
  document.addEventListener("visibilitychange", run, { signal });
  queueMicrotask(run); // after the caller has finished building its page
  return run;
}

/**
 * Returns why the page is out of date, and when its oldest part was loaded (0 for never). Returns null if the page is current.
 * The reason is "" if the page is old only because its tab was hidden.
 * @param {Function} [fn] limits the check to the poll that runs this function
 */
export function outdated(fn) {
  const late = [...polls].filter((p) => (!fn || p.fn === fn) && (p.error || Date.now() - p.since > p.ms + patience));
  if (!late.length) return null;
  const times = late.filter((p) => p.loaded).map((p) => p.since);
  const paused = document.hidden || Date.now() - visibleSince < catchUp;
  return { why: late.find((p) => p.error)?.error ?? (paused ? "" : "This member is not responding."), since: times.length ? Math.min(...times) : 0 };
}
