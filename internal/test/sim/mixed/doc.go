// SPDX-License-Identifier: Apache-2.0

// Package mixed tests that the current code works together with the release that
// the constant previous names. It links both versions into one test program,
// which runs in simulated time, and has five kinds of test:
//
//   - Ensembles with members of both versions run under long-lasting faults,
//     and go through a rollout and its rollback. Another rollout takes place
//     under an overloaded queue with tenants.
//   - Instances of both versions bootstrap together, and detect a split brain.
//   - An ensemble that a dead member keeps in an older data format is upgraded,
//     and its format rises when that member is removed.
//   - The Go client of each version talks to members of the other version.
//   - The state machines of both versions apply the same random transactions,
//     and their digests, results and events are compared.
//
// Two further tests run real processes of each version. One adds a secret in two
// rolling restarts. The other upgrades, rolls back and upgrades again, while a
// worker of the older version runs jobs.
package mixed
