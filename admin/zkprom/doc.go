// SPDX-License-Identifier: Apache-2.0

// Package zkprom puts the metrics of a zk member into a registry of Prometheus'
// client library, for programs that have one:
//
//	registry.MustRegister(zkprom.New(&admin.Handler{Member: m}))
//
// It is a module of its own, so that other programs need not have that library.
// Without a registry, let Prometheus scrape the handler.
package zkprom
