// SPDX-License-Identifier: Apache-2.0

// Package zkprom adds the metrics of a zk member to a registry of the
// Prometheus client library. Use it if your program already exports its metrics
// through such a registry:
//
//	registry.MustRegister(zkprom.New(&admin.Handler{Member: m}))
//
// If your program has no registry, you do not need this package: let Prometheus
// scrape the metrics path of admin.Handler directly.
//
// zkprom is a separate module, so that programs which do not use it do not
// depend on the client library.
package zkprom
