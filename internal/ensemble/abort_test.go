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

// founded opens an instance that is shown nobody, and has founded an ensemble with b and c. Its log goes on with more entries.
func founded(t *testing.T, more ...*raft.Log) *member {
	t.Helper()
	m := gather(t, memnet.New(1), "a", new(lines), shown())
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

// A founding has come to nothing if nobody can have been answered anything by its ensemble, and none can come of it (P1).
func TestUnfounded(t *testing.T) {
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
		"nobody has heard of it":             {nil, nil, true},
		"the others have nothing":            {[]*raft.Log{noop(), epoch()}, []bootstrap.Probe{b, c}, true},
		"one of the others is silent":        {[]*raft.Log{noop(), epoch()}, []bootstrap.Probe{silent, c}, false},
		"one of the others has it too":       {[]*raft.Log{noop(), epoch()}, []bootstrap.Probe{has, c}, false},
		"others than the founders":           {[]*raft.Log{noop()}, []bootstrap.Probe{c, d}, false},
		"one belongs to an ensemble":         {[]*raft.Log{noop()}, []bootstrap.Probe{elsewhere, c}, true},
		"one belongs to an ensemble with it": {[]*raft.Log{noop()}, []bootstrap.Probe{with, c}, false},
		"somebody has written":               {[]*raft.Log{noop(), epoch(), {Data: []byte("x")}}, []bootstrap.Probe{b, c}, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := founded(t, test.more...)
				if got := m.bootstrapper.discovery.cameToNothing(m.lastIndex(), test.voices); got != test.ok {
					t.Errorf("it came to nothing: %t", got)
				}
				m.peers.mu.Lock()
				m.peers.adopted = "e"
				m.peers.mu.Unlock()
				if m.bootstrapper.discovery.cameToNothing(m.lastIndex(), test.voices) {
					t.Error("it came to nothing, and the ensemble has a name")
				}
			})
		})
	}
}

// Who takes its founding back has no log and no members any more, and can found again. It does not if its log went on meanwhile, or there is a leader.
func TestTakesBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := founded(t, &raft.Log{Type: raft.LogNoop})
		m.bootstrapper.adoptConfig()
		if m.bootstrapper.discovery.abortBootstrap(1) || m.lastIndex() != 2 {
			t.Fatalf("it has taken back a log that ends with %d", m.lastIndex())
		}
		if !m.bootstrapper.discovery.abortBootstrap(2) || m.lastIndex() != 0 || len(m.voters()) != 0 || m.bootstrapper.status().LastIndex != 0 || len(m.peers.others()) != 0 {
			t.Fatalf("it has %d entries, founded with %v, and %v are its members", m.lastIndex(), m.voters(), m.peers.others())
		}
		if err := m.bootstrapper.discovery.bootstrapAgain(peersOf("a d e")); err != nil || m.lastIndex() != 1 || !slices.Equal(m.voters(), []string{"a", "d", "e"}) {
			t.Errorf("it has founded with %v: %v", m.voters(), err)
		}
		if err := m.bootstrapper.discovery.bootstrapAgain(peersOf("a b c")); err == nil || !slices.Equal(m.voters(), []string{"a", "d", "e"}) {
			t.Errorf("it has founded again, with %v", m.voters())
		}

		one := alone(t, Config{})
		if last := one.lastIndex(); newDiscovery(one.bootstrapper).abortBootstrap(last) || one.lastIndex() < last {
			t.Error("a leader has taken back its log")
		}
	})
}
