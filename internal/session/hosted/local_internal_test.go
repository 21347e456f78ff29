// SPDX-License-Identifier: Apache-2.0

package hosted

import (
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/zk/zk/internal/ensemble"
	"github.com/zk/zk/internal/session"
	"github.com/zk/zk/internal/session/watch"
	"github.com/zk/zk/internal/state"
)

// A local session whose time is over cannot be attached, even if its member has
// not ended it yet (SS-22). The manager has no ensemble: none is asked.
func TestIdleLocalSessionCannotBeAttached(t *testing.T) {
	m := NewManager(Config{Now: time.Now, Margin: func(time.Duration) time.Duration { return time.Second }}, Parts{
		Ensemble: new(ensemble.Ensemble), Replica: NewReplica(), Watches: watch.NewTable(nil, nil), Log: slog.New(slog.DiscardHandler),
	})
	who, cfg := credentials{id: state.LocalID | 1, password: "secret"}, session.Config{Timeout: time.Minute}
	s := m.newLocal(who, cfg)
	m.Replica.Update(func(l Locked) { l.add(s) })
	s.touched = s.touched.Add(-s.Timeout)

	_, here, err := m.attachLocal(who, cfg)
	if !here || !errors.Is(err, state.ErrSessionExpired) || m.Replica.LocalSessions() != 0 {
		t.Errorf("here %v, error %v, %d local sessions; want true, ErrSessionExpired and 0", here, err, m.Replica.LocalSessions())
	}
}
