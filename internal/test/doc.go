// SPDX-License-Identifier: Apache-2.0

// Package test has no code. The packages below it are the test suites that
// belong to no single internal package:
//
//   - apitest tests package zk through its public API.
//   - contention counts the writes of calls that compete with each other.
//   - sim runs whole ensembles under faults.
//   - e2e, a separate module, runs ZooKeeper's real clients.
//   - manual runs the code that the README and the guides show.
//   - house checks the structure of the repository.
//
// The others support the tests of many packages:
//
//   - testkit has assertions, and testkit/rig has ensembles and sessions.
//   - testproc builds and runs child processes.
//   - testsize chooses how much work a test does.
//   - zookeeper runs a real Apache ZooKeeper.
//   - tools, a separate module, pins the version of the linter.
//
// They may import any package of zk, but only tests and benchmarks may import
// them.
package test
