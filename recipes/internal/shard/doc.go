// SPDX-License-Identifier: Apache-2.0

// Package shard decides where the shards of a recipes.Partitioner live, and
// which shard a key belongs to. It takes no locks and runs none of the user's
// work: package recipes does that for the shards that an [Instance] reports as
// its own.
//
// Every running Partitioner has an Instance, to which it feeds each version of
// a cache of the group's znodes. The parts are:
//
//   - layout.go names and encodes the znodes, and list.go has the lists of
//     shards.
//   - state.go is the decoded copy of the znodes. It is updated from their
//     differences, so a move costs the same however many shards there are.
//   - instance.go follows the plan, and announce.go publishes what the others
//     need to know about the instance.
//   - coordinator.go is the work of the elected instance. It gets a plan from
//     the user's Planner or from assign.go, at the times that roster.go chooses,
//     and writes it with store.go.
//   - keys.go changes the list that maps keys, and gate.go keeps requests away
//     from the keys that are moving, and stops the shards that hold their state.
//   - router.go finds owners without an Instance.
//   - report.go tells operators about shards that have no owner.
//
// Of the packages in recipes/internal, it may import only call, cas, fault,
// publish and subtree.
package shard
