// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"log/slog"
	"runtime/debug"
	"slices"
	"testing"

	"github.com/zk/zk/internal/session/hosted"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/transport/memnet"
	"go.uber.org/goleak"
)

var full = flag.Bool("zk.full", false, "run large tests at their full size; give -timeout too")

var update = flag.Bool("update", false, "write the samples of formats that are missing")

func TestMain(m *testing.M) {
	debug.SetGCPercent(400) // ensembles are small and make much garbage
	goleak.VerifyTestMain(m)
}

// alone opens an ensemble of one in memory, and a session on it.
func alone(t *testing.T, cfg Config) (context.Context, *Member, *Session) {
	t.Helper()
	ctx := t.Context()
	m, err := Open(ctx, cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := m.Close(); err != nil {
			t.Error(err)
		}
	})
	s, err := m.NewSession(ctx, SessionConfig{})
	if err != nil {
		t.Fatal(err)
	}
	return ctx, m, s
}

// threeMembers opens an ensemble of a, b and c.
func threeMembers(t *testing.T, ctx context.Context, network *memnet.Network) (a, b, c *Member) {
	t.Helper()
	peers := []Peer{{ID: "a", Addr: "a", Voter: true}, {ID: "b", Addr: "b", Voter: true}, {ID: "c", Addr: "c", Voter: true}}
	var members []*Member
	for _, p := range peers {
		m, err := Open(ctx, Config{ID: p.ID, Peers: peers, Transport: network.Host(p.ID), Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { m.Close() })
		members = append(members, m)
	}
	for _, m := range members {
		if err := m.Ready(ctx); err != nil {
			t.Fatal(err)
		}
	}
	return members[0], members[1], members[2]
}

// stateOf returns the state of a state machine that applies nothing meanwhile.
func stateOf(f *fsm) (st *state.State) {
	f.ReadAny(func(now *state.State) { st = now })
	return st
}

// tamper changes a member's state without the log.
func tamper(m *Member, change func(*state.State)) {
	m.replica.Update(func(l hosted.Locked) { change(l.State()) })
}

// steps converts operations to those of the state.
func steps(ops ...Op) []state.Op { return convert(ops, func(o Op) state.Op { return *o.step() }) }

// written returns a snapshot of s.
func written(t *testing.T, s *state.State) []byte {
	t.Helper()
	var b bytes.Buffer
	f := s.Freeze()
	if _, err := f.Write(&b, func(fn func()) { fn() }); err != nil {
		t.Fatal(err)
	}
	for f.View.Close(7) {
	}
	return b.Bytes()
}

// listing prints everything that clients can see of all znodes, in order.
func listing(s *state.State) (out []string) {
	var visit func(n *state.Znode) bool
	visit = func(n *state.Znode) bool {
		st := n.Stat()
		out = append(out, fmt.Sprintf("%s %q null=%v %+v acl=%v", n.Path(), n.Data(), n.Null, publicStat(&st), n.ACL().Entries()))
		state.ChildrenAfter(&n.Content, n.Path(), "", visit)
		return true
	}
	visit(s.Find("/"))
	return out
}

func sameListing(t testing.TB, got, want []string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Fatalf("znodes differ:\n got %q\nwant %q", got, want)
	}
}

// nothingKept checks that closed views have left nothing behind.
func nothingKept(t testing.TB, s *state.State) {
	t.Helper()
	if n := s.Size(); n.Kept != 0 {
		t.Fatalf("%d bytes are kept, want none", n.Kept)
	}
}

// checkSnapshot checks that a snapshot of s reads back as the same state, and
// returns that.
func checkSnapshot(t *testing.T, s *state.State) *state.State {
	t.Helper()
	got, err := state.ReadSnapshot(bytes.NewReader(written(t, s)))
	if err != nil {
		t.Fatal(err)
	}
	if got.Digest() != s.Digest() {
		t.Fatal("the snapshot has another digest than the state")
	}
	return got
}

// bareState is a state without a member around it.
type bareState struct {
	*state.State
	stamp state.Stamp
}

func newBareState(format uint64) *bareState {
	s := &bareState{state.New(), state.Stamp{Now: 1000, Format: format, Term: 1}}
	s.OpenEpoch(state.Epoch{Cluster: "c", Members: []state.Member{{ID: "m1", Storage: "s1", Addr: "a1"}}}, s.stamp)
	s.Configure([]state.Server{{ID: "m1", Voter: true}})
	return s
}

func (s *bareState) do(q state.Request) state.Outcome {
	s.Advance(s.stamp)
	return s.Apply(state.AppendRequest(nil, &q), "m1", s.stamp)
}

func (s *bareState) open() SessionID {
	return s.do(state.Request{Kind: state.ReqOpen, Timeout: 10_000, Password: "pw"}).ID
}

func (s *bareState) txn(id SessionID, ops ...Op) {
	s.do(state.Request{Kind: state.ReqTxn, Session: id, AttachZxid: s.Session(id).AttachZxid, Ops: steps(ops...)})
}
