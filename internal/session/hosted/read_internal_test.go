// SPDX-License-Identifier: Apache-2.0

package hosted

import (
	"fmt"
	"runtime"
	"testing"

	"github.com/zk/zk/internal/state"
)

// A large directory is listed as it was when the listing began. It is read in
// steps, so that writes need not wait for all of it.
func TestLargeDirectoryIsListedInSteps(t *testing.T) {
	r := NewReplica()
	write := func(ops ...state.Op) {
		r.Update(func(l Locked) {
			raw := state.AppendRequest(nil, &state.Request{Kind: state.ReqLocal, Ops: ops})
			if out := l.State().Apply(raw, "m", state.Stamp{}); out.Code != 0 {
				t.Fatalf("got %v, want success", out.Code)
			}
		})
	}
	begin := func() lister {
		l := lister{replica: r}
		r.ReadAny(func(st *state.State) { l.begin(st.Find("/d")) })
		return l
	}
	for i := range stepSize + 1 {
		write(state.Op{Kind: state.Create, Path: fmt.Sprintf("/d/%05d", i), Mode: state.Parents})
	}
	l := begin()
	write(state.Op{Kind: state.Delete, Path: "/d/00000", Version: -1}, state.Op{Kind: state.Create, Path: "/d/new"})
	// A writer that waits when the listing goes on gets the lock after one step.
	step, listed := l, make(chan int, 1)
	r.ReadAny(func(*state.State) {
		go r.Update(func(Locked) { listed <- len(step.names) })
		for r.mu.TryRLock() {
			r.mu.RUnlock()
			runtime.Gosched()
		}
		step.collect(l.rest)
	})
	if n := <-listed; len(l.names) != 0 || n != stepSize {
		t.Errorf("%d names at first, and %d in one step; want 0 and %d", len(l.names), n, stepSize)
	}
	expect := func(l lister, first, last string) {
		t.Helper()
		if names := l.finish(); len(names) != stepSize+1 || names[0] != first || names[stepSize] != last {
			t.Errorf("%d names, %q to %q; want %d, %q to %q", len(names), names[0], names[len(names)-1], stepSize+1, first, last)
		}
	}
	expect(l, "00000", fmt.Sprintf("%05d", stepSize))
	expect(begin(), "00001", "new")
}
