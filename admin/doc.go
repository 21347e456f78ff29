// SPDX-License-Identifier: Apache-2.0

// Package admin shows a member to people and programs over HTTP, and lets
// authorized callers control it. It is one [Handler], which you mount under
// any prefix:
//
//	mux.Handle("/zk/", &admin.Handler{Member: m})
//
// Below the prefix there are:
//
//   - the console, a page for people;
//   - livez, readyz and startupz, for Kubernetes;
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
package admin
