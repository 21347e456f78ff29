// SPDX-License-Identifier: Apache-2.0

// Package zookeeper runs a real Apache ZooKeeper on the loopback interface, for
// tests and benchmarks that compare zk with it. It needs the java command and
// the jar files of Debian's zookeeper package.
//
// A test first calls [Require], which skips the test if it should not or cannot
// run. It then starts one server with [Start], or several with [StartEnsemble].
package zookeeper
