// SPDX-License-Identifier: Apache-2.0

package zksql

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"path"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// pollInterval leaves more than half of 100 ms for the two writes that start a job.
const pollInterval = 40 * time.Millisecond

// minMarker is the size of a new marker, which has room for any one row.
const minMarker = 96

// Relay moves committed jobs to their queues until ctx is done. Run it on every
// instance, member or client. They elect one at dir, and the others make no
// queries. All relays of one table must have the same dir, or they enqueue jobs twice.
// Those of another table with that dir would wait. A used-up hard quota above dir can
// keep a relay from starting or taking over. It then logs that and waits.
//
// A table serves one ensemble at a time. Its relay holds a lease in the table
// NAME_zk_relay. A relay of another ensemble that finds it at work logs an error, and takes
// no job until that ensemble has had no relay for two session timeouts and 3 s. One that
// finds none at work begins at once, or after 3 s if the last relay has crashed.
// Without that table, or SELECT, INSERT and UPDATE on it, Relay warns and takes no lease.
// An ensemble that was started from copies of the volumes has the same ClusterID, so the
// lease does not keep it out. Both relays then take jobs, and log an error once a minute.
//
// db must reach the primary. Relay closes the connections to a standby or a read-only
// server that it gets, and fails if row security could hide a job. Behind a view, the
// policies for its owner count, unless it has security_invoker, and must have no subquery.
// Relay runs a policy's condition itself before each read. So its role needs the rights
// for that, and the result must not change at random. It cannot see a view's own
// condition, or a foreign table's remote policies: those must hide no row. Under row
// security it has the server plan the prepared statements of its connection again.
//
// One transaction enqueues a batch of up to 256 jobs and notes their rows in dir/batch.
// The next relay deletes those rows first, so a crash enqueues nothing twice. That does
// not hold if the database or the ensemble loses a commit, or if the znode is deleted.
// A table that is created again or restored loses no job to an old marker.
//
// Relay goes on only when PostgreSQL's synchronous standbys have the deletion, unless its
// synchronous_commit is local or off. While they are away, "deleting from table" times
// out. To see what they have, its role needs pg_read_all_stats and the default right to
// call pg_stat_get_wal_senders and pg_current_wal_flush_lsn. Otherwise it warns, and
// trusts its commits. A failover can then repeat batches if someone cancels those, or has
// revoked lo_create or lo_unlink.
//
// A job that the ensemble refuses stays in the table, and is logged and tried again
// every second. With thousands of them the pause grows, up to a minute. Only later jobs
// of its order key wait for it, and those of its queue if that has reached its MaxItems.
// See Backlog.
//
// In SQLite, a process that is paused in the middle of a write blocks all other
// writers, and so the next relay too.
//
// If a query fails, or takes longer than the session's timeout, Relay logs that and
// lets the next instance try. It returns only ctx's error, zk.ErrBadArguments,
// zk.ErrNoAuth if it may not campaign, or the error of a src that has no more
// sessions. It leaves up to 16 calls behind in a driver that ignores its context,
// as lib/pq does with a silent server. Their connections stay in use until TCP ends them.
func (o *Outbox) Relay(ctx context.Context, db *sql.DB, src zk.SessionSource, dir string) error {
	if o == nil {
		return badArgument("relay", "nil outbox")
	}
	if err := o.table.checkCall(ctx, "relay", db); err != nil {
		return err
	}
	if err := zk.ValidPath(dir); err != nil {
		return err
	}
	election := recipes.NewElection(src, path.Join(dir, "relays"))
	jobs := store{newDatabase(o.table, db)}
	tableLease := &lease{relay: rand.Int64() | 1}
	defer tableLease.release(ctx, jobs)
	failures := 0 // since the last successful poll
	pause := func(ctx context.Context, s *zk.Session, err error) {
		s.Logger().Warn("outbox relay failed; retrying", "table", o.table.name, "path", dir, "err", err)
		recipes.Backoff{Base: 100 * time.Millisecond, Max: 2 * time.Second}.Wait(ctx, failures)
		failures++
	}
	// Any error ends the leadership. Its guard then refuses a write that is still on
	// its way, so the next leader finds the outcome in the marker.
	lead := func(ctx context.Context, l *recipes.Leadership) error {
		s := l.Fenced()
		r := relay{store: jobs, s: s, lease: tableLease, marker: path.Join(dir, "batch"), held: map[int64]*heldQueue{}}
		r.store.timeout, r.lease.checked = s.Timeout(), time.Time{}
		err := r.run(ctx, func() { failures = 0 })
		if ctx.Err() == nil {
			pause(ctx, s, err)
		}
		return nil
	}
	for {
		err := election.Run(ctx, nil, lead) // a used-up byte quota would refuse a value
		if ctx.Err() != nil || errors.Is(err, zk.ErrBadArguments) || errors.Is(err, zk.ErrNoAuth) {
			return err
		}
		s, over := src.Session(ctx)
		if over != nil {
			return over
		}
		if errors.Is(err, zk.ErrRolledBack) { // src is fenced, and its holder has lost
			return err
		}
		pause(ctx, s, err)
	}
}

// relay is the state of one leadership.
type relay struct {
	store  store
	s      *zk.Session // fenced by the leadership
	lease  *lease
	marker string // the znode with the rowSet of the last batch

	// markerSize never falls, and shorter data is padded. A used-up quota refuses
	// every change of size.
	markerSize int

	queues map[queueName]*recipes.Queue[[]byte]

	held    map[int64]*heldQueue // by the queue's id
	listed  time.Time            // when held was last compared with the table
	checked time.Time            // when checkSetup last looked
}

// run relays until something fails. It calls polled after each success.
func (r *relay) run(ctx context.Context, polled func()) error {
	if err := r.finishLastBatch(ctx); err != nil {
		return err
	}
	poll := time.NewTicker(pollInterval)
	defer poll.Stop()
	for {
		if err := r.checkSetup(ctx); err != nil {
			return err
		}
		if err := r.lease.keep(ctx, r.store, r.s); err != nil {
			return err
		}
		found, err := r.moveNew(ctx)
		if err != nil {
			return err
		}
		retried, err := r.retryHeld(ctx)
		if err != nil {
			return err
		}
		polled()
		if found || retried {
			continue
		}
		select {
		case <-poll.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// finishLastBatch deletes the rows that an earlier leader has enqueued.
func (r *relay) finishLastBatch(ctx context.Context) error {
	data, _, err := r.s.Get(ctx, r.marker, zk.Linearizable)
	if errors.Is(err, zk.ErrNoNode) {
		data = fmt.Appendf(nil, "%-*s", minMarker, "{}")
		_, err = r.s.Create(ctx, r.marker, data, zk.Persistent)
	}
	if err != nil {
		return err
	}
	r.markerSize = len(data)
	var last rowSet
	if err := json.Unmarshal(data, &last); err != nil {
		return fmt.Errorf("zksql: %s is not an outbox's marker: %w", r.marker, err)
	}
	return r.store.delete(ctx, last)
}

// checkSetup warns once a minute of what the database lacks. The relay goes on, because
// a small backlog moves without indexes, and commits are rarely canceled.
func (r *relay) checkSetup(ctx context.Context) error {
	if time.Since(r.checked) < time.Minute {
		return nil
	}
	r.checked = time.Now()
	lacks, err := transact(ctx, r.store.database, readJobs, inspectSetup)
	if err != nil {
		return r.store.failed("reading", err)
	}
	if !lacks.table && len(lacks.indexes) > 0 {
		r.s.Logger().Warn("outbox table lacks an index; call EnsureSchema",
			"table", r.store.name, "missing", fmt.Sprint(lacks.indexes))
	}
	r.lease.usable = !lacks.lease
	if !lacks.table && lacks.lease && !r.lease.warned {
		r.lease.warned = true
		r.s.Logger().Warn("outbox relay cannot keep other ensembles out; call EnsureSchema, or grant it this table",
			"table", r.store.name+leaseSuffix)
	}
	if lacks.grant != "" {
		r.s.Logger().Warn("outbox relay cannot see what the standbys have; grant it "+lacks.grant,
			"table", r.store.name)
	}
	return nil
}

// gaps is what a relay lacks in its database.
type gaps struct {
	missing
	grant string
	lease bool
}

func inspectSetup(tx txn) (lacks gaps, err error) {
	lacks.missing, err = outboxSchema.findMissing(tx)
	if err == nil {
		lacks.grant, err = missingGrant(tx)
	}
	if err == nil {
		lacks.lease, err = lacksLease(tx)
	}
	return lacks, err
}

// moveNew moves or holds the oldest rows that have not been tried, and reports
// whether there were any.
func (r *relay) moveNew(ctx context.Context) (bool, error) {
	if idle, err := r.store.isIdle(ctx); idle || err != nil {
		return false, err
	}
	p, err := r.store.readNew(ctx)
	if err == nil {
		err = r.move(ctx, p.rows)
	}
	if err != nil {
		return false, err
	}
	for _, row := range p.rows {
		if !row.moved && (row.linesUp && !row.blocked || errors.Is(row.refusal, errFull)) {
			r.retrySoon(row)
		}
	}
	return len(p.rows) > 0, nil
}
