// SPDX-License-Identifier: Apache-2.0

// Package quota reads and changes ZooKeeper's quotas, which are stored as
// znodes below /zookeeper/quota. The znodes of a quota are created and deleted
// in one transaction, so a failure never leaves an incomplete quota.
package quota
