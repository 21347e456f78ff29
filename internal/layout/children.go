// SPDX-License-Identifier: Apache-2.0

package layout

import "strings"

// The children of a job queue in kazoo's layout. The state knows the first four
// (DM-130).
const (
	QueueEntries = "entries"     // the jobs
	QueueClaims  = "taken"       // an ephemeral for each claimed job, with the name of its entry
	QueueWaiters = "waiting"     // an ephemeral for each idle consumer
	QueueLimit   = "claim-limit" // not a directory: its data is the limit and the pause

	QueueKeys     = "keys"     // the keys that deduplicate jobs
	QueueErrors   = "errors"   // the errors of dead letters
	QueueIDs      = "ids"      // a record for each job that has an id
	QueueOutcomes = "outcomes" // how those jobs have ended

	QueueHistory = "job-history" // the age and the last error of jobs that were retried or postponed
)

// How the names in a queue's directories begin.
const (
	EntryPrefix  = "entry-" // in QueueEntries and QueueClaims
	WaiterPrefix = "w-"     // in QueueWaiters
	KeyPrefix    = "key-"   // in QueueKeys
	IDPrefix     = "id-"    // in QueueIDs and QueueOutcomes
)

// CuratorClaimsSuffix follows the path of a queue in Curator's layout, to make
// the path of its claims.
const CuratorClaimsSuffix = "-locks"

// The children of a semaphore, as Curator names them.
const (
	SemaphoreLeases  = "leases" // an ephemeral for each unit that is held
	SemaphoreWaiters = "locks"  // the wait queue
)

// The children of a cron job.
const (
	CronStatus  = "cron-status"
	CronControl = "cron-control"
	CronRunners = "runners"
)

// TimedLeaseHolder is the child of a timed lease that says who has it, as kazoo
// names it.
const TimedLeaseHolder = "lease_holder"

// IsOutcome reports whether a child of QueueOutcomes is the outcome of a job. It
// does not decode the JSON, which may hold a large result.
func IsOutcome(name, data string) bool {
	return strings.HasPrefix(name, IDPrefix) && strings.HasPrefix(data, `{"status":`)
}
