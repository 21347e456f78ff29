// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"context"
	"errors"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/internal/util/wait"
)

func TestUrgentCallGetsTheNextConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const usual, urgent = 1, 2
		h := newHub()
		start := func(id string) *Net {
			return New(Config{
				Transport: h.listen(id), Local: func() Identity { return Identity{ID: id} }, Urgent: []byte{urgent},
				Handle: func(context.Context, Identity, byte, []byte) []byte {
					time.Sleep(time.Second)
					return nil
				},
			})
		}
		a, b := start("a"), start("b")
		defer a.Close()
		defer b.Close()
		for range 3 * maxPoolConns {
			go a.Call(t.Context(), "b", usual, nil)
		}
		synctest.Wait()
		began := time.Now()
		if _, err := a.Call(t.Context(), "b", urgent, nil); err != nil || time.Since(began) != 2*time.Second {
			t.Errorf("got %v after %v, want a response after 2s", err, time.Since(began))
		}
	})
}

func TestCallWaitsForALentConnectionIfTheListenerIsClosed(t *testing.T) {
	for name, breaks := range map[string]bool{"it comes back": false, "it breaks": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newHub()
				a, _ := member(t, h, "a", nil)
				_, far := member(t, h, "b", func(c *Config) {
					c.Handle = func(ctx context.Context, _ Identity, _ byte, _ []byte) []byte {
						wait.Sleep(ctx, time.Second)
						return nil
					}
				})
				go a.Call(t.Context(), "b", 1, nil)
				synctest.Wait()
				h.mu.Lock()
				delete(h.ports, "b")
				h.mu.Unlock()
				want, wantAfter := error(nil), 2*time.Second
				if breaks {
					want, wantAfter = syscall.ECONNREFUSED, time.Second/2
					time.AfterFunc(wantAfter, far.reset)
				}
				began := time.Now()
				if _, err := a.Call(t.Context(), "b", 1, nil); !errors.Is(err, want) || time.Since(began) != wantAfter {
					t.Errorf("got %v after %v, want %v after %v", err, time.Since(began), want, wantAfter)
				}
			})
		})
	}
}
