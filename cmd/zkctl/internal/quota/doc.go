// SPDX-License-Identifier: Apache-2.0

// Package quota reads and changes ZooKeeper's quotas, which are znodes below
// /zookeeper/quota. It never leaves half a quota behind.
package quota
