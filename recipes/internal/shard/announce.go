// SPDX-License-Identifier: Apache-2.0

package shard

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/timings"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/fault"
	"github.com/zk/zk/recipes/internal/publish"
)

// Join makes the instance a member of the group, and starts its goroutines. At
// a limit such as a quota, it waits for room.
func (in *Instance) Join(ctx context.Context) error {
	if err := in.checkAccess(ctx); err != nil {
		return err
	}
	in.mu.Lock()
	a := &announcer{Instance: in, writer: writer{in: in}, list: in.list, published: in.seatLocked(digest(0).String())}
	in.mu.Unlock()
	if err := in.publish(ctx, &in.seat, in.seatPath(), a.published.encode()); err != nil {
		return err
	}
	in.goroutines.Go(func() { in.repeat(in.life, a.updateSeat) })
	in.goroutines.Go(func() { in.coordinate(in.life) })
	in.goroutines.Go(func() {
		defer timings.Of(in.first.Member()).TrackShards(in.first.FullPath(in.Path), in.countUnserved)()
		in.repeat(in.life, (&watchdog{Instance: in}).step)
	})
	if err := in.Limits.Retry(ctx, func() error { return a.awaitList(ctx) }); err != nil {
		return err
	}
	path := in.Layout.party + "/" + followerMark + in.run + "-" + in.ID
	if err := in.publish(ctx, &in.member, path, in.memberData(a.list)); err != nil {
		return err
	}
	in.goroutines.Go(func() { in.repeat(in.membership, a.updateList) })
	return nil
}

func (in *Instance) publish(ctx context.Context, p *publish.Publisher, path string, data []byte) error {
	return in.Limits.Retry(ctx, func() error {
		return p.Start(ctx, func() publish.Znode {
			return publish.Znode{Src: in.Session, Op: "partition", Path: path, Mode: zk.Ephemeral, Data: data}
		})
	})
}

func (in *Instance) seatPath() string { return in.Layout.hosts + "/" + in.run }

func (in *Instance) memberData(l *List) []byte {
	return []byte(in.ID + itemsMark + strconv.FormatUint(uint64(l.digest), 16))
}

// seatLocked returns what the instance's seat should say, given the last
// acknowledgement.
func (in *Instance) seatLocked(ack string) seat {
	st := seat{Addr: in.Addr, Data: in.Data, Planner: in.Planner != nil, List: in.list.digest.String(), Ack: ack}
	if in.leaving {
		st.Leaving = 1
	}
	if s := in.state; s.keys.next != 0 && s.locksOf[in.run] > 0 && in.gate.obeyed() == s.keysStat.Mzxid {
		st.Ack = digest(s.keysStat.Mzxid).String()
	}
	return st
}

// announcer keeps an instance's seat and its list up to date. Each has its own
// goroutine, so that a list without room delays no acknowledgement.
type announcer struct {
	*Instance
	published seat

	writer writer
	list   *List    // the list whose digest is published
	split  *List    // the list that parts belong to
	parts  [][]byte // its stored form
	stored int      // the state's partsVersion at which all of parts were last seen, plus 1
}

func (a *announcer) updateSeat(ctx context.Context) (again time.Time, err error) {
	a.mu.Lock()
	st := a.seatLocked(a.published.Ack)
	a.mu.Unlock()
	if st != a.published {
		if err = a.seat.Set(ctx, "partition", a.seatPath(), st.encode()); err == nil {
			a.published = st
		}
	}
	return again, err
}

// updateList stores the instance's list, and only then publishes its digest, so
// that whoever sees the digest can read the list.
func (a *announcer) updateList(ctx context.Context) (again time.Time, err error) {
	a.mu.Lock()
	list := a.Instance.list
	a.mu.Unlock()
	if done, err := a.storeList(ctx, list); !done || list == a.list {
		return again, err
	}
	if err = a.member.Set(ctx, "partition", a.Layout.party, a.memberData(list)); err == nil {
		a.list = list
	}
	return again, err
}

// awaitList returns once the first list is stored.
func (a *announcer) awaitList(ctx context.Context) error {
	for {
		changed := a.Changed()
		done, err := a.storeList(ctx, a.list)
		switch {
		case ctx.Err() != nil:
			return wait.Cause(ctx)
		case done:
			return nil
		case errors.Is(err, errCramped):
		case err == nil || outdated(err) || call.SessionReplaced(ctx, a.Session, err):
			await(ctx, changed, time.Now().Add(call.RetryBackoff.Max))
		default:
			return err
		}
	}
}

// partsAtOnce is the most parts in one transaction. Instances that get a list at
// the same time all try to store it, and all but one waste that transaction.
const partsAtOnce = 16

// storeList writes the parts of list that are missing or damaged, and reports
// whether all parts are now stored.
func (a *announcer) storeList(ctx context.Context, list *List) (done bool, err error) {
	if list != a.split {
		a.split, a.parts, a.stored = list, list.parts(), 0
	}
	a.mu.Lock()
	s := a.state
	st, seated := s.seats[a.run]
	if a.stored == s.partsVersion+1 || !seated || a.zxid < a.writer.written {
		defer a.mu.Unlock()
		return a.stored == s.partsVersion+1, nil
	}
	var changes []change
	for i, part := range a.parts {
		if text, exists := s.parts[list.digest][i]; text != string(part) {
			c := change{kind: create, path: s.partPath(list.digest, i), data: part, version: zk.AnyVersion}
			if exists {
				c.kind = update
			}
			changes = append(changes, c)
		}
	}
	if len(changes) == 0 {
		a.stored = s.partsVersion + 1
	}
	a.mu.Unlock()
	for some := range slices.Chunk(changes, partsAtOnce) {
		if err := a.writer.store(ctx, st.token, some); err != nil {
			return false, err
		}
	}
	return true, nil
}

// failureBackoff says for how long a failure is reported, after how many
// earlier ones. A Planner is expected to try the instance again afterwards.
var failureBackoff = call.Backoff{Base: 5 * time.Second, Max: time.Minute}

// failureReport is the history of one shard's failures at one stage.
type failureReport struct {
	count    int
	expiry   *time.Timer
	extended time.Time // until when the report may outlast expiry
	end      context.CancelFunc
}

// Failed tells the group that a shard has failed on this instance. It returns
// the backoff for the shard, which grows until Recovered is called. The report
// lasts that long, plus the given time. It then lasts for up to extension, unless
// the shard fails on its planned owner too, and so has no better place.
func (in *Instance) Failed(item string, stage Stage, plus, extension time.Duration) (backoff time.Duration) {
	f := failure{in.run, stage, item}
	in.mu.Lock()
	defer in.mu.Unlock()
	r := in.reports[f]
	if r == nil {
		r = &failureReport{}
		in.reports[f] = r
	}
	backoff = failureBackoff.Bound(r.count)
	r.count++
	r.extended = time.Now().Add(backoff + plus + extension)
	if r.expiry != nil && r.expiry.Stop() {
		r.expiry.Reset(backoff + plus)
		return backoff
	}
	ctx, end := context.WithCancel(in.life)
	var expiry *time.Timer
	expiry = time.AfterFunc(backoff+plus, func() {
		in.mu.Lock()
		defer in.mu.Unlock()
		left := time.Until(r.extended)
		if left > 0 && r.expiry == expiry && ctx.Err() == nil && !in.state.failsAsPlanned(item) {
			expiry.Reset(min(left, failureBackoff.Base))
		} else {
			end()
		}
	})
	r.expiry, r.end = expiry, end
	in.goroutines.Go(func() {
		defer expiry.Stop()
		var p publish.Publisher
		if err := in.publish(ctx, &p, in.Layout.failurePath(f), nil); err != nil && ctx.Err() == nil &&
			!fault.SessionOver(err) {
			in.log.Warn("cannot report that a shard has failed", "shard", item, "err", err)
		}
		<-ctx.Done()
		p.Finish(ctx, "partition") // the canceled context only starts the removal
	})
	return backoff
}

// Recovered withdraws the report of a shard's failure, and resets its backoff.
func (in *Instance) Recovered(item string, stage Stage) {
	f := failure{in.run, stage, item}
	in.mu.Lock()
	defer in.mu.Unlock()
	if r := in.reports[f]; r != nil {
		r.end()
		delete(in.reports, f)
	}
}

// Withdraw leaves the group in the background, so that the instance's shards
// get other owners. Until Close, the instance still acknowledges lists and can
// be elected, because it may hold locks for a long time yet.
func (in *Instance) Withdraw() {
	in.withdraw()
	in.member.Finish(in.membership, "partition") // the canceled context only starts the removal
}

// Close stops the instance, which must have released its locks. It deletes the
// instance's znodes, in the background if that takes longer than ctx allows.
//
// The last instance also deletes a plan that Assign has made, since it can be
// made again. A Planner may need its old plan to know where the data is. An
// instance that has failed keeps any plan, so that monitoring reports the shards
// as unserved.
func (in *Instance) Close(ctx context.Context, failed bool) {
	in.Withdraw()
	in.end()
	in.goroutines.Wait()
	in.member.Finish(ctx, "partition")
	if in.seat.Finish(ctx, "partition") == nil && in.seat.ActualPath() != "" && in.Planner == nil && !failed {
		in.deletePlan(ctx) // after an error, the plan stays as it does after a crash
	}
}
