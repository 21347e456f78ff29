// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// Polls share a connection until there is a reason for a new handshake.
func TestPollsShareAConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHub()
		var joined atomic.Bool
		a, port := member(t, h, "a", func(c *Config) {
			c.Local = func() Identity {
				return Identity{ID: "a", Cluster: map[bool]string{true: "c"}[joined.Load()]}
			}
		})
		b, _ := member(t, h, "b", nil)
		incarnation := uint64(1)
		for i, step := range []struct {
			after string
			do    func()
		}{
			{"the start", func() {}},
			{"HangUp", func() { a.HangUp("b") }},
			{"the connection's time", func() { time.Sleep(pollConnTTL) }},
			{"joining an ensemble", func() { joined.Store(true) }},
			{"a restart of the other end", func() {
				b.Close()
				incarnation++
				member(t, h, "b", announce(func(id *Identity) { id.Incarnation = 2 }))
			}},
		} {
			step.do()
			synctest.Wait()
			for range 10 {
				got, who, err := a.Poll(t.Context(), "b", 7, []byte("x"))
				if err != nil || string(got) != "a to b: 7 x" || who.Incarnation != incarnation {
					t.Fatalf("after %s: %q, %+v, %v; want \"a to b: 7 x\" from incarnation %d", step.after, got, who, err, incarnation)
				}
			}
			if dials := port.dials(); int(dials) != i+1 {
				t.Fatalf("after %s: %d dials, want %d", step.after, dials, i+1)
			}
		}
		time.Sleep(pollConnTTL + time.Second)
		a.mu.Lock()
		defer a.mu.Unlock()
		if len(a.connections)+len(a.polled) > 0 {
			t.Errorf("%d connections are left; want none, and none polled", len(a.connections))
		}
	})
}
