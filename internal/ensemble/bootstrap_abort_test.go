// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"slices"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"
	"github.com/zk/zk/internal/ensemble/bootstrap"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/transport/memnet"
)

// bootstrapped opens an instance that discovers no peers, and has bootstrapped
// an ensemble with b and c. Its log continues with more entries.
func bootstrapped(t *testing.T, more ...*raft.Log) *member {
	t.Helper()
	m := openDiscovering(t, memnet.New(1), "a", new(lines), discovers())
	if err := m.bootstrapper.bootstrap(peersOf("a b c")); err != nil {
		t.Fatal(err)
	}
	first := new(raft.Log)
	if err := m.store.ReadLog(1, first); err != nil {
		t.Fatal(err)
	}
	for i, l := range more {
		l.Index, l.Term = uint64(i)+2, 1
	}
	if err := m.peers.net.Append(t.Context(), nil, m.store.Term(), append([]*raft.Log{first}, more...)...); err != nil {
		t.Fatal(err)
	}
	return m
}

// A bootstrap has failed if its ensemble cannot have acknowledged a write, and
// never will (P1).
func TestDetectsFailedBootstrap(t *testing.T) {
	epoch := func() *raft.Log {
		return &raft.Log{Data: state.AppendEpoch(nil, &state.Epoch{Cluster: "e"}), Extensions: state.AppendStamp(nil, state.Stamp{})}
	}
	noop := func() *raft.Log { return &raft.Log{Type: raft.LogNoop} }
	b, c, d := bootstrap.Probe{Instance: bootstrap.Instance{ID: "b"}}, bootstrap.Probe{Instance: bootstrap.Instance{ID: "c"}}, bootstrap.Probe{Instance: bootstrap.Instance{ID: "d"}}
	has, silent, elsewhere, with := b, b, b, b
	has.LastIndex = 2
	silent.Err = state.ErrUnavailable
	elsewhere.LastIndex, elsewhere.Instance.Cluster, elsewhere.Members = 9, "x", "b, c"
	with.LastIndex, with.Instance.Cluster, with.Members = 9, "x", "a (observer), b, c"
	for name, test := range map[string]struct {
		more   []*raft.Log
		voices []bootstrap.Probe
		ok     bool
	}{
		"no peer has the entry":              {nil, nil, true},
		"the others have nothing":            {[]*raft.Log{noop(), epoch()}, []bootstrap.Probe{b, c}, true},
		"one of the others is silent":        {[]*raft.Log{noop(), epoch()}, []bootstrap.Probe{silent, c}, false},
		"one of the others has it too":       {[]*raft.Log{noop(), epoch()}, []bootstrap.Probe{has, c}, false},
		"others than the first voters":       {[]*raft.Log{noop()}, []bootstrap.Probe{c, d}, false},
		"one belongs to an ensemble":         {[]*raft.Log{noop()}, []bootstrap.Probe{elsewhere, c}, true},
		"one belongs to an ensemble with it": {[]*raft.Log{noop()}, []bootstrap.Probe{with, c}, false},
		"a client has written":               {[]*raft.Log{noop(), epoch(), {Data: []byte("x")}}, []bootstrap.Probe{b, c}, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := bootstrapped(t, test.more...)
				if got := m.bootstrapper.discovery.bootstrapFailed(m.lastIndex(), test.voices); got != test.ok {
					t.Errorf("bootstrap counts as failed: %t, want %v", got, test.ok)
				}
				m.peers.mu.Lock()
				m.peers.adopted = "e"
				m.peers.mu.Unlock()
				if m.bootstrapper.discovery.bootstrapFailed(m.lastIndex(), test.voices) {
					t.Error("bootstrap counts as failed although the ensemble has an id")
				}
			})
		})
	}
}

// An instance that aborts its bootstrap has no log and no members, and can
// bootstrap again. It does not abort if its log has grown meanwhile, or if
// there is a leader.
func TestAbortedBootstrapDiscardsLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := bootstrapped(t, &raft.Log{Type: raft.LogNoop})
		m.bootstrapper.adoptConfig()
		if m.bootstrapper.discovery.abortBootstrap(1) || m.lastIndex() != 2 {
			t.Fatalf("discarded a log that ends at %d; want it kept, ending at 2", m.lastIndex())
		}
		if !m.bootstrapper.discovery.abortBootstrap(2) || m.lastIndex() != 0 || len(m.voters()) != 0 || m.bootstrapper.status().LastIndex != 0 || len(m.peers.others()) != 0 {
			t.Fatalf("%d entries, initial members %v, current members %v; want none after the abort", m.lastIndex(), m.voters(), m.peers.others())
		}
		if err := m.bootstrapper.discovery.bootstrapAgain(peersOf("a d e")); err != nil || m.lastIndex() != 1 || !slices.Equal(m.voters(), []string{"a", "d", "e"}) {
			t.Errorf("bootstrapped with %v: %v; want a, d and e, in one entry", m.voters(), err)
		}
		if err := m.bootstrapper.discovery.bootstrapAgain(peersOf("a b c")); err == nil || !slices.Equal(m.voters(), []string{"a", "d", "e"}) {
			t.Errorf("bootstrapped again, with %v; want an error, and still a, d and e", m.voters())
		}

		one := alone(t, Config{})
		if last := one.lastIndex(); newDiscovery(one.bootstrapper).abortBootstrap(last) || one.lastIndex() < last {
			t.Error("a leader has discarded its log")
		}
	})
}
