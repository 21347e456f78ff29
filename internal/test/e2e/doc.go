// SPDX-License-Identifier: Apache-2.0

// Package e2e contains end-to-end tests of zk's compatibility with ZooKeeper.
// They run ZooKeeper's own clients, the recipes that are built on those
// clients, and a complete program against the ZooKeeper port of a three-member
// ensemble. Each member is a separate process, so that the tests can kill the
// leader.
//
// The package has only tests, which need Linux and Debian's packages:
//
//	./install                       # as root: what the suites need
//	go test                         # against zk; prints the table of docs/zookeeper/compatibility.md
//	go test -args -server apache    # against Debian's ZooKeeper, to see that the suites themselves are right
//
// # Suites
//
// The test suite for each client library is a program in that library's
// language, in its own directory. The Go test starts the program with the
// ensemble's connect string as its argument, and the two communicate through
// lines of text. The program prints these lines on its standard output:
//
//	client NAME VERSION   names the client library under test
//	ok CASE               a case passed
//	FAIL CASE REASON      a case failed
//	skip CASE REASON      a case was not run
//	ask REQUEST           asks the Go test to do something
//
// The Go test answers each request with one line on the program's standard
// input. There are three requests:
//
//   - "leader" asks for the address of the leader's ZooKeeper port.
//   - "kill leader" kills the leader's process.
//   - "restart" restarts all members that were killed.
//
// If a suite's program prints a line that has none of the forms above, the line
// is shown in the test's log. The program exits with status 0 once it has run
// all its cases, whether or not they passed.
//
// # Sharing recipes with other libraries
//
// The tests in the files shared*_test.go, such as TestLocksWorkWithCurator, use
// the same paths from zk and from another library. Each of these tests runs a
// member inside the test process, and sends commands, one per line, to a
// program that carries them out with the other library.
package e2e
