// SPDX-License-Identifier: Apache-2.0

// Package admin shows a member to people and programs over HTTP, and lets
// authorized callers control it. It is one [Handler], which you mount under
// a prefix:
//
//	mux.Handle("/zk/", &admin.Handler{Member: m})
//
// Some routers and prefixes need [http.StripPrefix]: see [Handler]. Below the prefix
// there are:
//
//   - the console, a page for people;
//   - livez, readyz and startupz, for Kubernetes;
//   - joinedz, for platforms that replace unhealthy instances;
//   - metrics, for Prometheus;
//   - commands, which are those of ZooKeeper's AdminServer;
//   - api/v1: znodes, transactions, changes as they happen, locks,
//     elections, job queues, and the ensemble itself. openapi.json there has
//     all routes;
//   - znodes/v1 and sessions/v1, for clients of ZooKeeper's own REST gateway.
//
// Everybody who reaches the handler gets health and metrics. Everything else is
// for callers from this host, who may only read, unless [Handler.Auth] says
// otherwise. Set it if a proxy on this host forwards to the handler, because
// all callers of that proxy can look local.
//
// # Errors of the API
//
// An error is application/problem+json with a code. InTheWay means that a
// persistent znode blocks a lock: detail names it, and you can delete it.
// OtherHistory means that the write of Zk-Min-Zxid was lost, or made in another
// ensemble. Deleting a running job gets Claimed, and redriving one without a
// recorded source gets Mismatch.
//
// These get 400 before anything changes:
//
//   - A malformed query, or a parameter with two different values.
//   - A boolean other than true, 1, yes, on and their opposites. A boolean
//     without a value is true.
//   - Any other empty value, except those of after, from and match.
//   - An unknown parameter on a change. Reads ignore one, unless it looks like
//     a misspelling.
//   - A JSON field that is unknown, missing, duplicated, or not valid for its
//     op.
//   - JSON that is not UTF-8. Send other bytes with "encoding":"base64".
//
// A compressed body gets 415. A GET never changes anything, and neither does a
// cross-site request.
//
// # Conditional and repeated requests
//
// A znode's data has an ETag, and so does its ACL. An ETag is never reused for
// other data, not even after a restore. If-Match and If-None-Match accept lists
// and *. A weak ETag counts as a strong one, because compressing proxies weaken
// them. On a change, new children do not count. With ?create, "If-Match: *"
// only changes a znode, and "If-None-Match: *" only creates one. On a resource
// without an ETag, "If-Match: ETAG" gets 412.
//
// If-Match also accepts VERSION, VERSION-CZXID and *-CZXID, with the czxid in
// hexadecimal. Versions repeat after a restore, so prefer the ETag. A version
// alone needs no read permission. A recursive delete accepts only * and
// *-CZXID.
//
// A member remembers an Idempotency-Key for 10 minutes, or until it stops, and
// replays the first response. A repeated request for a lock or a session renews
// it, or gets 410 if it was lost.
//
// # Timeouts
//
// A change or a linearizable read gets 504 after 10 s without a leader. A
// change with an Idempotency-Key that started under a leader waits up to a
// minute to learn its outcome. A lock request returns within about 2 s after
// its wait: 409 if the lock is held, and 503 or 504 if there is no leader. When
// the server shuts down, requests that wait get 503 with the code ShuttingDown.
//
// # Queues and schedules
//
// A producer's MaxItems is not stored, so it does not apply here. A redrive,
// a run-now or a purge runs for at most its wait, a minute by default, and its
// error says how many jobs were changed. Looking up or canceling a job needs a
// quorum. A limit or a pause gets 200 with a warning, and not 204, if no job or
// worker is at the path. A schedule that no instance has ever run gets 404.
package admin
