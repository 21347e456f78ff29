// SPDX-License-Identifier: Apache-2.0

// Package discover lets the instances of a service find each other, so that all
// of them can use the same zk.Config:
//
//	m, err := zk.Open(ctx, zk.Config{Addr: "0.0.0.0:7000", Secret: secret, Discover: discover.Names("app:7000")})
//
// [Names] looks up DNS names, such as the name of a headless Service in
// Kubernetes, or takes a fixed list of addresses. For any other source, such as
// a service registry or the tags of cloud machines, use [Func].
//
// # What discovery must return
//
// Discovery must return each instance's own address, not the address of a load
// balancer. It must also include instances that are not ready yet, because the
// instances need each other to become ready.
//
// The result may be out of date for a while, listing an instance that has
// stopped or lacking a new one. Eventually, though, every running instance must
// either be discovered by the others, or itself discover an instance that the
// others discover. Groups of instances that cannot discover each other
// bootstrap separate ensembles.
//
// # Seeds
//
// Prefer a name that resolves to all instances. Alternatively, you can list
// only a few instances, called seeds, through which the others find the
// ensemble. Seeds need persistent disks. If all seeds restart with empty
// directories, they may bootstrap a second ensemble, and both ensembles then
// grant the same locks for minutes.
//
// If the instances do not all discover the same list, a new instance might wait
// to join until the seed that it contacts has been running for a minute. The
// delay exists because an address from a lookup might be stale, and lead to a
// different installation of the service. The delay does not apply to IP
// addresses that you write directly into Names.
package discover
