// SPDX-License-Identifier: Apache-2.0

// Package discover lets the instances of a service find each other, so that all
// of them can have the same zk.Config:
//
//	m, err := zk.Open(ctx, zk.Config{Addr: "0.0.0.0:7000", Secret: secret, Discover: discover.Names("app:7000")})
//
// Names looks up names in the DNS, such as that of a headless service in
// Kubernetes, or takes a list of addresses. Func is for everything else, such
// as a registry, or the tags of machines.
//
// # What it has to find
//
// It must return each instance at its own address, and not that of a load
// balancer. It must also return those that are not ready, because they need each
// other to become ready.
//
// The address of an instance that is gone may be listed for a while, and that
// of a new one may be missing for a while. But in the end every running
// instance has to be discovered by others, or has to discover one that is.
// Groups that cannot discover each other bootstrap separate ensembles.
//
// Prefer a name that resolves to all instances. A list may instead have only a few
// of them, the seeds, through which the others find the ensemble. Seeds need
// lasting disks. If all of them return empty, they may bootstrap a second ensemble,
// and both then grant the same locks for minutes.
//
// An address that was looked up may be stale, and lead to another installation. So
// if the lists differ, an instance may wait until its seed has run for a minute. IP
// addresses that you write into Names need no wait.
package discover
