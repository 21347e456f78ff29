// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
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
