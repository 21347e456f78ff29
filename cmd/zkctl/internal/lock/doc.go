// SPDX-License-Identifier: Apache-2.0

// Package lock implements zkctl lock, which runs an external command while
// holding a distributed lock. [Job.Run] uses a recipes.Lock. For servers that
// do not support a zk.Session, such as Apache ZooKeeper, [Job.RunFallback]
// takes the same lock with ZooKeeper's protocol alone.
//
// The command must stop before another client can get the lock. It therefore
// runs under a lease, which is a deadline that zkctl keeps extending while it
// holds the lock. Each lease ends before the session that holds the lock can
// expire. Package supervisor stops the command when the lease ends.
package lock
