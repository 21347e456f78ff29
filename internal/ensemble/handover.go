// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"
	"github.com/zk/zk/internal/state"
)

// successor is a member that leadership is handed over to, which raft tries until then.
type successor struct {
	id    string
	until time.Time
}

// successorNow returns the member that this leadership is being handed over to, "" if it is not.
func (l *leadership) successorNow() string {
	if h := l.successor.Load(); h != nil && time.Now().Before(h.until) {
		return h.id
	}
	return ""
}

// handOver has raft hand leadership over, unless it is at that already. It takes no entries meanwhile: for an election timeout
// at most until the successor has all of them, and for as long again until it has been elected.
func (l *leadership) handOver(id string) bool {
	was := l.successor.Load()
	if l.successorNow() != "" || !l.successor.CompareAndSwap(was, &successor{id, time.Now().Add(2 * l.cfg.Election)}) {
		return false
	}
	l.raft.LeadershipTransferToServer(raft.ServerID(id), raft.ServerAddress(id))
	return true
}

// transfer hands leadership over, to whom it likes if id is "", and waits until it is gone.
func (l *leadership) transfer(ctx context.Context, id string) error {
	if id == l.cfg.ID {
		return nil
	}
	to, err := l.chooseSuccessor(ctx, id, nil)
	if err != nil {
		return err
	}
	if !l.handOver(to) && id != "" && l.successorNow() != id {
		return fmt.Errorf("%w: leadership is being handed over to another member", state.ErrUnavailable)
	}
	ctx, cancel := context.WithTimeout(ctx, 2*l.cfg.Election)
	defer cancel()
	select {
	case <-l.over.Done():
	case <-ctx.Done():
		return fmt.Errorf("%w: %q did not take over leadership", state.ErrUnavailable, to)
	}
	for { // until the next leader is known nobody can be asked for anything
		info, changed := l.RoleNow()
		if info.Role == RoleStopped || info.Leader != "" && info.Leader != l.cfg.ID {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil
		}
	}
}

// catchUpWait is how long a successor is given to catch up before whoever asked for it is told that it has not, and may ask again.
const catchUpWait = time.Second

// chooseSuccessor returns the voter of that id, or if it is "" the one that is furthest, as soon as it can take over. Raft takes no
// entries while it brings a successor up to date, however long that takes; so writes go on here until the successor has all that was in
// the log when this began, and lacks little of what came since. Nobody is chosen who does not answer, or of whose vote a
// majority does not know yet. A member that is stopping or busy comes last. If
// suits is not nil, it has to accept the member too.
func (e *Ensemble) chooseSuccessor(ctx context.Context, id string, suits func(condition) bool) (string, error) {
	catchUp, cancel := context.WithTimeout(ctx, catchUpWait)
	defer cancel()
	began := e.raft.LastIndex()
	if suits != nil {
		began = e.raft.CommitIndex() // there is one look only, and writes go on
	}
	for {
		candidates := e.voterIDs()
		e.machine.Read(func(st *state.State) {
			candidates = slices.DeleteFunc(candidates, func(v string) bool {
				voter, _ := st.Server(v)
				return !voter || v == e.cfg.ID || id != "" && v != id
			})
		})
		if len(candidates) == 0 {
			if id == "" {
				return "", fmt.Errorf("%w: no other voter", state.ErrNoQuorumForConfig)
			}
			return "", fmt.Errorf("%w: %q is not a voter", state.ErrBadArguments, id)
		}
		slices.SortStableFunc(candidates, func(a, b string) int { return cmp.Compare(e.net.Matched(b), e.net.Matched(a)) })
		var why []error
		var lastResort string
		for _, v := range candidates {
			c, err := e.ready(ctx, v, began)
			switch {
			case err != nil:
				why = append(why, err)
			case suits != nil && !suits(c):
				why = append(why, fmt.Errorf("%q would do no better", v))
			case !c.stopping && c.delay < busyDelay:
				return v, nil
			case lastResort == "" || !c.stopping:
				lastResort = v
			}
		}
		if lastResort != "" {
			return lastResort, nil
		}
		if suits != nil {
			cancel() // the caller looks again later
		}
		if !Pause(catchUp, askAgain) {
			return "", fmt.Errorf("%w: %w", state.ErrUnavailable, errors.Join(why...))
		}
	}
}

// ready tells why a member cannot take over leadership at once, if it cannot.
func (e *Ensemble) ready(ctx context.Context, id string, began uint64) (condition, error) {
	has, last := e.net.Matched(id), e.raft.LastIndex()
	if has < began || has+caughtUp < last {
		return condition{}, fmt.Errorf("%q has not caught up: it has %d of %d entries", id, has, last)
	}
	c, err := e.reach(ctx, id)
	if err != nil {
		err = fmt.Errorf("%q does not answer: %w", id, err)
	}
	return c, err
}
