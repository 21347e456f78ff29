// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"time"

	"github.com/zk/zk/internal/state"
)

// Vouched has the leader acknowledge a session that is new here, and returns when it was asked, or was if it does not answer in time.
func (e *Ensemble) Vouched(id state.SessionID, most time.Duration, was time.Time) time.Time {
	for began := time.Now(); time.Since(began) < most; {
		asked := time.Now()
		refused, err := e.Heartbeat([]state.SessionID{id}, most)
		switch {
		case err == nil && len(refused) == 0:
			return asked
		case err == nil || !Pause(e.life, askAgain): // a leader that has just begun may not answer yet
			return was
		}
	}
	return was
}

// Renew asks the leader to acknowledge one session, until a leader answers or
// ctx ends. The session then lives for its timeout from the time returned.
func (e *Ensemble) Renew(ctx context.Context, id state.SessionID) (time.Time, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(e.life, cancel)()
	for attempt := 0; ; attempt++ {
		sent := time.Now()
		round, stop := context.WithTimeout(ctx, roundTimeout)
		refused, err := e.sendHeartbeat(round, []state.SessionID{id})
		stop()
		switch {
		case err == nil && len(refused) > 0:
			return time.Time{}, state.ErrSessionExpired
		case err == nil:
			return sent, nil
		case Pause(ctx, Backoff(attempt)):
		case e.life.Err() != nil:
			return time.Time{}, state.ErrClosed
		default:
			return time.Time{}, state.ErrUnavailable
		}
	}
}

// Heartbeat asks the leader to acknowledge the sessions. It is given up after the interval, when the next one is due.
func (e *Ensemble) Heartbeat(ids []state.SessionID, interval time.Duration) (refused []state.SessionID, err error) {
	ctx, cancel := context.WithTimeout(e.life, max(interval, 50*time.Millisecond))
	defer cancel()
	return e.sendHeartbeat(ctx, ids)
}

func (e *Ensemble) sendHeartbeat(ctx context.Context, ids []state.SessionID) (refused []state.SessionID, err error) {
	if l := e.lead.Load(); l != nil {
		return l.acknowledge(ctx, ids)
	}
	err = e.whileLed(ctx, func(ctx context.Context) (err error) {
		refused, err = e.heartbeatTo(ctx, ids)
		return err
	})
	return refused, err
}

// acknowledge answers a heartbeat as the leader: only after a confirm round that began after it was received, so
// that a leader that was deposed without knowing extends no lease (D28).
func (l *leadership) acknowledge(ctx context.Context, ids []state.SessionID) ([]state.SessionID, error) {
	if err := l.opened(ctx); err != nil {
		return nil, err
	}
	received := time.Now()
	refused := l.vouch(ids, received)
	_, term, err := l.confirm(ctx)
	if err == nil && term != l.term {
		err = errNotLeader
	}
	if err != nil || len(refused) == 0 {
		return refused, err
	}
	return l.vouch(refused, received), nil // whoever sends it may have applied an opening before this member, which now has it too
}
