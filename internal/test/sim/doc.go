// SPDX-License-Identifier: Apache-2.0

// Package sim is zk's simulator. Its tests run whole ensembles in simulated
// time, inside testing/synctest bubbles. They inject faults and generate a
// workload, both from a random seed, and then check that zk has kept its
// guarantees. One seed also runs on real files in real time. The commands for
// longer runs are in docs/internals/testing.md.
//
// # Faults and workload
//
// In the main simulation, members crash, pause, lose replies, and are
// partitioned from some or all of the others. Their disks become slow or stall,
// and their clocks are wrong and jump. With some seeds, members also join and
// leave, or are observers. At the same time, simulated callers use znodes as
// registers, and use transactions, sessions, TTL znodes, watches, change feeds
// and the recipes. Another caller asks each member everything that it can be
// asked, from the moment at which Open returns (early_test.go).
//
// If the seed is an even number, half of the sessions belong to Go clients
// instead of members. The clients' connections also break, stall and lose
// replies. One client has a high latency, and one has a low bandwidth.
// TestClientsOnPoorLinks additionally sends values that are so large that
// transferring one over such a link takes longer than a session's lease.
//
// # Checks
//
// The simulation records histories of operations, and checks them with the
// linearizability checker Porcupine. It checks the grants of locks and
// semaphores by comparing their times and fencing tokens. For properties that a
// history cannot express, it takes samples and makes these comparisons:
//
//   - It compares the lease of a session with the time at which the session's
//     ephemeral znodes are deleted.
//   - It compares caches, and copies of the tree that are built from watch
//     events, with the tree at the same zxid.
//   - It compares znodes with the values that their owners last wrote.
//   - It compares timestamps and sequence numbers with zxids.
//   - It compares the members with each other.
//   - It compares the locks under which a Partitioner serves the same key,
//     while the list of shards and the plan keep changing.
//   - It compares the deposits that the service of docs/shards.md has confirmed
//     with those that it has saved.
//
// After all faults have been healed, writes must succeed, and so must every
// call that is waiting in a recipe. Every shard must be served again. To show
// that the checkers can detect a violation, each of them has a test that feeds
// it invalid histories.
//
// # Other simulations
//
// TestMembershipChangesLoseNoWrite simulates the life cycle of members. Members
// bootstrap an ensemble, and join it with both correct and incorrect settings.
// They are replaced, moved, killed, paused and restarted from older copies of
// their disks, while other members are down, slow or partitioned. The callers
// in this test only write, and every member must end up with every write. The
// test compares the members' whole trees at equal zxids, and again at the end.
//
// TestKeysHaveOneOwner and TestShardsKeepTheirState each run only one of the
// sharded services of the main simulation.
//
// TestLastingFaults heals the faults of only a majority of the voters, and
// leaves the other members degraded. The healthy members and a client must keep
// making progress throughout.
//
// The tests in the files gray*_test.go slow down one disk or one network link
// at a time, and measure the effect on the ensemble.
//
// TestDiscoveryBootstrapsOneEnsemble starts instances that know each other only
// through discovery, and checks that they form a single ensemble.
//
// TestNeighboursReuseAddresses runs two ensembles that use the same member IDs.
// Pods of one ensemble take over addresses of the other while the DNS records
// are stale.
//
// TestOrchestrator operates a service in the way that Kubernetes does. It
// randomly performs rolling updates, scales the service, evicts pods and
// empties volumes, while there are pauses, partitions and full disks. It checks
// that there is only one ensemble, that no acknowledged write is lost, that a
// lock has only one holder, that fencing tokens increase, and that the service
// recovers.
//
// TestRollouts replaces, moves and scales pods without any faults, and checks
// that each Shutdown is prompt and disturbs no other pod. Both tests count the
// voters after each graceful stop. Both also vary the platform from seed to
// seed: how long dials take, whether deleted addresses drop packets, whether
// disks return under new addresses, how long the DNS caches its answers,
// whether listeners close before Shutdown, how far apart signals arrive, and
// how long the log is.
//
// TestLargeFleet makes the same checks as TestOrchestrator on 50 pods, which
// start together, lose their leader and their quorum, and are scaled up and
// down. It also counts how often the pods dial each other.
// TestWholeFleetIsReplaced replaces all pods one by one. TestLeaderWork
// compares the leader's cost for each member in a small ensemble with that cost
// in a large ensemble.
//
// In TestQuorumRecovery and the related tests, an ensemble loses a majority of
// its voters, and a new quorum is formed from the surviving members. During the
// recovery, members crash, come back or are partitioned, and two operators
// request a recovery at the same time.
//
// TestOperatorMistakes simulates an operator who bootstraps ensembles, changes
// their lists of peers and recovers their quorums. The operator makes mistakes,
// such as repeating or abandoning steps, emptying data directories and using
// outdated lists. The test checks who holds a lock, and which acknowledged
// writes survive.
//
// # Diagnosing a failure
//
// A seed determines the faults and the workload, but neither the order in which
// goroutines run nor raft's own random timeouts. The same seed can therefore
// behave differently each time, and is worth running many times. To diagnose a
// failure, read the log and the histories that the failed test saves. The test
// prints the name of their directory, which you can also set with -artifacts.
package sim
