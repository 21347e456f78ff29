// SPDX-License-Identifier: Apache-2.0

package layout

// These are the names of the children of a Partitioner's znode.
const (
	ShardParty = "party" // an ephemeral for each instance
	ShardLocks = "locks" // a lock for each shard
	ShardPlan  = "plan"  // the plan, and the lists of shards

	ShardKeys = "keys" // in ShardPlan; says which list maps keys to shards
)
