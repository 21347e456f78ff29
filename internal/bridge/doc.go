// SPDX-License-Identifier: Apache-2.0

// Package bridge has no code. The packages below it hold what the recipes and
// the ZooKeeper port share with the engine, the console and zkctl, and what
// does not belong in the public API:
//
//   - layout names the recipes' znodes.
//   - shutdown connects the recipes to their member's graceful shutdown.
//   - watchqueue gives the watch of a Cache a larger event buffer.
//   - readahead lets a recipe send several reads of a client together.
//   - timings carries the recipes' metrics to package admin.
//   - jobjson is the JSON in which the REST API and zkctl show jobs.
//   - shardjson is the JSON in which they show shards.
//   - backdate tells a queue when a job entered the SQL outbox.
//   - nocopy saves the ZooKeeper port a copy of the data that it reads.
//   - quota tells the REST API whether its member enforces a quota.
//
// Of the other internal packages, they may import only those in util and
// platform. The engine imports layout, shutdown, watchqueue, readahead, nocopy
// and quota, so these must not import the public packages either.
package bridge
