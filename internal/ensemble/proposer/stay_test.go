// SPDX-License-Identifier: Apache-2.0

package proposer

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/zk/zk/internal/state"
)

// A batch is resent in a new stay only if it was certainly not applied in the
// old one (P3).
func TestBatchIsResentInNewStayOnlyIfUnapplied(t *testing.T) {
	for _, snapshot := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			sent := make(chan string, 8)
			p := New(t.Context(), Config{
				MaxCalls: 8, MaxBytes: 8, Stats: new(Stats), Term: func() uint64 { return 1 }, Go: func(f func()) { go f() },
				Send: func(data []byte) error {
					f, err := state.ReadBatch(data)
					sent <- fmt.Sprintf("%s in stay %d as %d after %d", f.Requests[0], f.Joined, f.Number, f.Acked)
					return err
				},
			})
			go p.Run()
			write := func(text string) *Call {
				c := NewCall([]byte(text))
				if err := p.Enqueue(t.Context(), c, false); err != nil {
					t.Fatal(err)
				}
				return c
			}
			sends := func(want string) {
				t.Helper()
				synctest.Wait()
				got := ""
				for len(sent) > 0 {
					got += <-sent
				}
				if got != want {
					t.Fatalf("snapshot %t: it sends %q, want %q", snapshot, got, want)
				}
			}
			write("a")
			sends("")
			p.Skipped(0) // a new member begins with a snapshot
			p.Joined(5)
			sends("a in stay 5 as 1 after 0")
			p.Applied(1, 0, make([]state.Outcome, 1), nil, true)
			b := write("b")
			sends("b in stay 5 as 2 after 1")
			p.Joined(5)
			sends("")
			if snapshot {
				p.Skipped(0)
			}
			p.Joined(9)
			if !snapshot {
				sends("b in stay 9 as 1 after 0")
				p.Applied(1, 0, make([]state.Outcome, 1), nil, true)
				write("c")
				sends("c in stay 9 as 2 after 1")
				return
			}
			sends("")
			if !errors.Is(b.Err, state.ErrUnavailable) || !b.MaybeApplied() {
				t.Errorf("a batch that the snapshot may have: %v; want ErrUnavailable, maybe applied", b.Err)
			}
			write("c")
			sends("c in stay 9 as 1 after 0")
		})
	}
}
