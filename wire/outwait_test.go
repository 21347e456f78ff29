// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"bytes"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/zktest"
)

// A client that hears nothing relies on its session for its timeout. A server
// that stops leaves the session alone, and after a restore no other one opens
// in that time (P11, SS-38).
func TestSilentClientIsOutwaited(t *testing.T) {
	for _, end := range []string{"close", "shutdown", "restore"} {
		t.Run(end, func(t *testing.T) {
			bubble(t, 3, zktest.Config{}, nil, func(t *testing.T, e *ensemble) {
				began, m := time.Now(), e.Member(1)
				c := e.open(0)
				switch end {
				case "close":
					must(t, e.servers[0].Close())
				case "shutdown":
					must(t, e.servers[0].Shutdown(e.ctx))
				case "restore":
					var saved bytes.Buffer
					_, err := m.Backup(e.ctx, &saved)
					must(t, err)
					must(t, m.Restore(e.ctx, &saved))
				}
				s, err := m.Session(e.ctx)
				must(t, err)
				must(t, s.Sync(e.ctx))
				_, err = m.Ephemerals(e.ctx, zk.SessionID(c.session))
				if took := time.Since(began); err != nil && took < time.Duration(c.timeout)*time.Millisecond {
					t.Errorf("another session finds it gone after %v: %v", took, err)
				}
			})
		})
	}
}
