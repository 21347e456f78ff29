// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// closeBound is how long Close waits for a store call that hangs.
const closeBound = 5 * time.Second

// Close stops the member at once, as a crash would, but leaves nothing behind: callers get their answers, watches end, goroutines
// and files are gone. It returns within 5 s. If a system call on the store hangs for longer, it returns ErrStalled, touches
// nothing afterwards, and the directory stays locked. You may close twice. To leave the others without a pause, call Shutdown
// instead.
func (m *Member) Close() error {
	go m.shutdown()
	select {
	case <-m.done:
		return nil
	case <-m.hung:
	}
	select {
	case <-m.done: // it came to its end after all
		return nil
	default:
		return &Error{Op: "close", Code: ErrStalled}
	}
}

// Shutdown stops the member without making the others wait. It closes its sessions, so that their ephemerals are gone at once,
// hands over leadership, and then closes the member. It does not close External sessions, because their clients attach them to
// another member. ctx limits the farewell, but not the close. The farewell is shorter if there is no leader, for example because
// the whole ensemble stops.
//
// With Config.Voters, a member that has its state only in memory also leaves the ensemble, as in Leave, because it cannot come
// back.
func (m *Member) Shutdown(ctx context.Context) error {
	if ctx == nil {
		return badContext("shutdown")
	}
	if m.running("shutdown") != nil {
		return m.Close()
	}
	m.takeLeave(true)
	farewellCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	var farewell, watching sync.WaitGroup
	watching.Go(func() {
		m.ensemble.AwaitLeaderless(farewellCtx)
		cancel()
	})
	for _, l := range m.fsm.sessions() {
		if l.external {
			l.letGo()
			continue
		}
		farewell.Go(func() {
			ctx, cancel := context.WithTimeout(farewellCtx, l.timeout) // after that the ensemble closes it by itself
			defer cancel()
			l.close(ctx)
		})
	}
	farewell.Wait()
	if m.ensemble.Leading() {
		m.TransferLeadership(farewellCtx, "")
	}
	if m.cfg.Voters > 0 && m.cfg.Dir == "" && m.cfg.Storage.Log == nil { // it never comes back
		m.ensemble.Leave(farewellCtx)
	}
	cancel()
	watching.Wait()
	return m.Close()
}

// takeLeave has no more sessions opened here: what keeps znodes in the tree must not open one for them now.
func (m *Member) takeLeave(now bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.leaving = now
}

// shutdown ends everything, in the order in which one part needs the next.
func (m *Member) shutdown() {
	cause, first := m.ensemble.End()
	if !first {
		return
	}
	if cause == nil {
		cause = ErrClosed
	} else {
		cause = fmt.Errorf("%w: %w", ErrClosed, public(cause))
	}
	bound := time.Now().Add(closeBound)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		m.ensemble.Halt()
	}()
	t := time.NewTimer(closeBound)
	defer t.Stop()
	hung := false
	select {
	case <-ended:
	case <-t.C:
		hung = true
		close(m.hung)
	}
	for _, l := range m.fsm.sessions() {
		m.watches.endSession(l, StateClosed)
		l.finish(StateClosed, ErrClosed)
	}
	m.ensemble.Abort(cause)
	if hung {
		m.log.Error("a store call does not return: the directory stays locked", "dir", m.cfg.Dir)
		<-ended
	}
	m.awaitLate(bound)
	if err := m.store.Close(); err != nil {
		m.log.Warn("closing the store", "err", err)
	}
	close(m.done)
}

// awaitLate waits for the functions of TxnLate, which have their outcomes by now. One that does not come back, against
// what it is told, does not keep Close beyond its bound.
func (m *Member) awaitLate(bound time.Time) {
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		m.ensemble.AwaitLate()
	}()
	t := time.NewTimer(time.Until(bound))
	defer t.Stop()
	select {
	case <-ended:
	case <-t.C:
		m.log.Error("a function given to TxnLate does not return")
	}
}

// abandon undoes a failed open.
func (m *Member) abandon() {
	if !m.ensemble.Halt() && m.cfg.Transport != nil {
		m.cfg.Transport.Close()
	}
	if m.store != nil {
		m.store.Close()
	}
}
