// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/transport/memnet"
)

// The changes of a large transaction are freed once watchers have them.
func TestChangesAreFreedAfterDelivery(t *testing.T) {
	ctx, m, s := alone(t, Config{MaxTxnOps: changesKept})
	var ops []Op
	for i := range changesKept {
		ops = append(ops, OpCreate(fmt.Sprint("/", i), nil, Persistent))
	}
	if _, err := s.Txn(ctx, ops...); err != nil {
		t.Fatal(err)
	}
	m.replica.ReadAny(func(st *state.State) {
		if n := cap(st.Changes); n > changesKept {
			t.Errorf("room for %d changes is left, want at most %d", n, changesKept)
		}
		for _, c := range st.Changes[:cap(st.Changes)] {
			if c != (state.Change{}) {
				t.Fatalf("%+v is left, want a zero Change", c)
			}
		}
	})
}

// A member that has diverged stops at the next entry, or the one after. The
// others keep running (P18).
func TestDivergedMemberStopsAtOnce(t *testing.T) {
	// No other member sees this request, and it takes no zxid.
	harm := func(st *state.State, q state.Request) {
		st.Apply(state.AppendRequest(nil, &q), "m0", state.Stamp{})
		st.Zxid--
	}
	super := []state.Identity{{Scheme: state.SchemeSuper}}
	for name, harm := range map[string]func(st *state.State){
		"a version": func(st *state.State) {
			harm(st, state.Request{Kind: state.ReqLocal, IDs: super, Ops: steps(OpSet("/a", nil, AnyVersion))})
		},
		"a znode too few": func(st *state.State) {
			harm(st, state.Request{Kind: state.ReqLocal, IDs: super, Ops: steps(OpDelete("/a", AnyVersion))})
		},
		"a number of a session": func(st *state.State) { harm(st, state.Request{Kind: state.ReqOpen, Timeout: 1}) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
				defer cancel()
				a, b, c := threeMembers(t, ctx, memnet.New(1))
				s, err := a.Session(ctx)
				if err == nil {
					_, err = s.Create(ctx, "/a", nil, Persistent)
				}
				if err != nil {
					t.Fatal(err)
				}
				synctest.Wait()
				tamper(b, harm)
				for range 3 { // the first carries the earlier digest
					if _, err := s.Set(ctx, "/", nil, AnyVersion); err != nil {
						t.Fatal(err)
					}
				}
				time.Sleep(time.Second)
				select {
				case <-b.Done():
				default:
					t.Error("the member that differs runs on")
				}
				if err := b.Err(); !errors.Is(err, ErrInconsistent) {
					t.Errorf("it says %v, want ErrInconsistent", err)
				}
				if err := errors.Join(a.Err(), c.Err()); err != nil {
					t.Error(err)
				}
			})
		})
	}
}
