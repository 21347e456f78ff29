// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"github.com/zk/zk/internal/state"
)

// confirmer runs confirm rounds (D15): proof that this member still led after the round began. Everybody who waits
// shares the next round; a caller never joins one that has begun.
type confirmer struct {
	mu      sync.Mutex
	next    *round
	running bool
}

type round struct {
	done chan struct{}
	zxid state.Zxid
	term uint64 // in which this member led; 0 if it asked the leader
	err  error
}

// roundTimeout bounds one round.
const roundTimeout = 2 * time.Second

// confirm returns the zxid up to which the state had been written when the call began, after a majority of the
// voters has confirmed that the leader leads: this member in that term, or another, who was asked, if term is 0.
func (e *Ensemble) confirm(ctx context.Context) (zxid state.Zxid, term uint64, err error) {
	c := &e.rounds
	c.mu.Lock()
	if c.next == nil {
		c.next = &round{done: make(chan struct{})}
	}
	r := c.next
	if !c.running {
		if c.running = e.Spawn(e.runRounds); !c.running {
			c.mu.Unlock()
			return 0, 0, state.ErrClosed
		}
	}
	c.mu.Unlock()
	select {
	case <-r.done:
		return r.zxid, r.term, r.err
	case <-ctx.Done():
		return 0, 0, Cause(ctx)
	}
}

func (e *Ensemble) runRounds() {
	c := &e.rounds
	for {
		c.mu.Lock()
		r := c.next
		c.next = nil
		if r == nil {
			c.running = false
			c.mu.Unlock()
			return
		}
		c.mu.Unlock()
		if l := e.lead.Load(); l != nil {
			r.term = l.term
			r.zxid, r.err = l.runRound()
		} else {
			r.zxid, r.err = e.askConfirmed(e.life)
		}
		close(r.done)
	}
}

func (l *leadership) runRound() (state.Zxid, error) {
	ctx, cancel := context.WithTimeout(l.over, roundTimeout)
	defer cancel()
	// A new leader's state lags until the first entry of its own term is applied.
	if err := l.machine.Wait(ctx, l.stop, func(st *state.State) bool { return st.Term >= l.term }); err != nil {
		return 0, l.why(err)
	}
	committed := l.raft.CommitIndex()
	votes, voters := 0, 0
	servers := l.configuration()
	answers := make(chan bool, len(servers))
	asked := 0
	for _, s := range servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		voters++
		id := string(s.ID)
		if id == l.cfg.ID {
			if l.store.Term() == l.term {
				votes++
			}
			continue
		}
		asked++
		l.work.Go(func() {
			// A question given up costs its stream, so those that come too late are answered all the same.
			ctx, cancel := context.WithTimeout(l.over, roundTimeout)
			defer cancel()
			term, err := l.askTerm(ctx, id)
			answers <- err == nil && term == l.term
		})
	}
	for ; asked > 0 && votes <= voters/2; asked-- {
		select {
		case yes := <-answers:
			if yes {
				votes++
			}
		case <-ctx.Done():
			return 0, l.why(Cause(ctx))
		}
	}
	if votes <= voters/2 {
		return 0, errNotLeader
	}
	index := l.store.LastCommand(committed)
	var zxid state.Zxid
	err := l.machine.Wait(ctx, l.stop, func(st *state.State) bool {
		zxid = st.Zxid
		return l.applied.Load() >= index
	})
	return zxid, l.why(err)
}

// why is the reason for an error under a leadership: often that it is over.
func (l *leadership) why(err error) error {
	if err != nil && l.over.Err() != nil {
		return errNotLeader
	}
	return err
}

// Nonce makes every question its own, so that no late answer is taken for a fresh one.
func Nonce() uint64 {
	var b [8]byte
	rand.Read(b[:])
	return binary.BigEndian.Uint64(b[:])
}

// Barrier returns once this member has applied everything that was answered anywhere before the call.
func (e *Ensemble) Barrier(ctx context.Context) error {
	e.stats.Linear.Add(1)
	e.stats.Waiting.Add(1)
	defer e.stats.Waiting.Add(-1)
	for attempt := 0; ; attempt++ {
		zxid, _, err := e.confirm(ctx)
		if err == nil {
			e.stats.knowCommitted(zxid)
			err = e.waitZxid(ctx, e.stop, zxid)
		}
		if err == nil {
			e.current.Store(true)
			return nil
		}
		if e.life.Err() != nil {
			return state.ErrClosed
		}
		if ctx.Err() != nil {
			return &Error{Op: "barrier", Code: state.ErrUnavailable, Err: e.whyWaited(ctx)}
		}
		_ = e.pause(ctx, Backoff(attempt))
	}
}

// Readable returns once local reads show what the ensemble has committed, if
// perhaps not the latest of it. A member that has just started has applied only
// its snapshot: no log entry counts before a leader says so. If none is known for
// the time of an election, the error is ErrUnavailable.
func (e *Ensemble) Readable(ctx context.Context) error {
	if e.current.Load() || e.restored {
		return nil
	}
	led, stop := e.WhileLeaderKnown(ctx)
	defer stop()
	err := e.Barrier(led)
	if err != nil && ctx.Err() == nil && led.Err() != nil {
		why := "this member has not caught up since it started; " + e.Leaderless()
		return &Error{Code: state.ErrUnavailable, Err: errors.New(why)}
	}
	return err
}

// newsPatience is how long a read waits for what a leader has said to be committed.
const newsPatience = time.Millisecond

// CatchUp lets this member apply what it has been told of by now, if that takes no longer than a moment. A program that has made a write
// elsewhere, and then asks for it here, comes a few microseconds after the leader's message.
func (e *Ensemble) CatchUp(ctx context.Context) {
	runtime.Gosched() // whoever reads the message may not have run yet
	told := e.told.Load()
	if told <= e.applied.Load() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, newsPatience)
	defer cancel()
	last := e.store.LastCommand(told)
	if e.machine.Wait(ctx, e.stop, func(*state.State) bool { return e.applied.Load() >= last }) != nil {
		e.told.CompareAndSwap(told, 0) // nobody else waits for it
	}
}

// Ready is Barrier, and returns once this member has heard from a leader itself: others may have named it before.
func (e *Ensemble) Ready(ctx context.Context) error {
	for {
		if err := e.Barrier(ctx); err != nil || e.Role().Leader != "" {
			return err
		}
		_ = e.pause(ctx, askAgain)
	}
}

// whyWaited is the error of a call whose context ended while it waited for the ensemble.
func (e *Ensemble) whyWaited(ctx context.Context) error {
	if why := e.Leaderless(); why != "" {
		return fmt.Errorf("%w; %s", Cause(ctx), why)
	}
	if has, all := e.applied.Load(), e.told.Load(); has+caughtUp < all {
		return fmt.Errorf("%w; this member is catching up: it has applied %d of %d entries of the log", Cause(ctx), has, all)
	}
	return Cause(ctx)
}

// Leaderless says that no leader is known, with the members that could not be reached, and why; "" if there is one.
func (e *Ensemble) Leaderless() string {
	if e.Role().Leader != "" {
		return ""
	}
	why := "no leader is known"
	if lacks := e.lacks.Load(); lacks != nil && e.lastIndex() == 0 {
		why += "; " + *lacks
	}
	if peers := e.net.Unreached(); peers != "" {
		why += "; " + peers
	}
	if text := e.diagnosis.Load(); text != nil {
		why += "; " + *text
	}
	return why
}

// pause returns nil when the time has passed, or why it is over before: state.ErrClosed if the member stops.
func (e *Ensemble) pause(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return Cause(ctx)
	case <-e.stop:
		return state.ErrClosed
	}
}
