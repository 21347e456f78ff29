// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/raftnet"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/zkerr"
	"github.com/zk/zk/transport/memnet"
)

// An entry of a newer format, a damaged entry, or a panic stops the member with
// a reason. The host process survives (section 4 of docs/internals/spec/reliability.md).
func TestBadEntryStopsOnlyTheMember(t *testing.T) {
	good := func(m *member, change func(*state.Stamp)) []byte {
		s := m.leadership.Load().stamp()
		change(&s)
		return state.AppendStamp(nil, s)
	}
	asIs := func(*state.Stamp) {}
	batchOf := func(m *member, raws ...[]byte) []byte {
		return state.AppendBatch(nil, &state.Batch{Origin: m.cfg.ID, Incarnation: m.store.Incarnation, Number: m.plainMachine.st.Origin(m.cfg.ID).Last + 1, Requests: raws})
	}
	for name, c := range map[string]struct {
		entry func(m *member) raft.Log
		code  state.Code
		says  string
	}{
		"newer batch": {func(m *member) raft.Log {
			return raft.Log{Data: []byte{batchByte, state.NewestFormat + 1}, Extensions: good(m, asIs)}
		}, state.ErrUnimplemented, "newer release"},
		"newer epoch": {func(m *member) raft.Log {
			return raft.Log{Data: []byte{state.CommandEpoch, state.NewestFormat + 1}, Extensions: good(m, asIs)}
		}, state.ErrUnimplemented, "newer release"},
		"newer kind of command": {func(m *member) raft.Log {
			return raft.Log{Data: []byte{77, state.NewestFormat}, Extensions: good(m, asIs)}
		}, state.ErrUnimplemented, "newer release"},
		"newer stamp": {func(m *member) raft.Log {
			return raft.Log{Data: batchOf(m), Extensions: []byte{state.NewestFormat + 1}}
		}, state.ErrUnimplemented, "newer release"},
		"newer feature": {func(m *member) raft.Log {
			return raft.Log{Data: batchOf(m), Extensions: good(m, func(s *state.Stamp) { s.Format++ })}
		}, state.ErrUnimplemented, "newer release"},
		"damaged batch": {func(m *member) raft.Log {
			return raft.Log{Data: batchOf(m, []byte{1, 2, 3})[:9], Extensions: good(m, asIs)}
		}, state.ErrSystem, "entry"},
		"panic": {func(m *member) raft.Log {
			if err := m.write(t.Context(), "/gone"); err != nil {
				t.Error(err)
			}
			m.plainMachine.change(func() { *m.plainMachine.st.Find("/") = *state.Named("/") }) // the parent forgets its children
			raw := state.AppendRequest(nil, request(state.Op{Kind: state.Delete, Path: "/gone", Version: -1}))
			return raft.Log{Data: batchOf(m, raw), Extensions: good(m, asIs)}
		}, state.ErrSystem, "state.go"},
	} {
		t.Run(name, func(t *testing.T) {
			m := alone(t, Config{})
			if err := m.write(t.Context(), "/before"); err != nil {
				t.Fatal(err)
			}
			l := c.entry(m)
			before := m.zxid()
			m.raft.ApplyLog(l, time.Second)
			select {
			case <-m.done:
			case <-time.After(20 * time.Second):
				t.Fatal("it does not stop")
			}
			err := m.Life.Failure()
			if state.CodeOf(err) != c.code || !strings.Contains(err.Error(), c.says) || !strings.Contains(err.Error(), "entry ") {
				t.Errorf("it stopped because of %.300v, want %v with %q and the entry", err, c.code, c.says)
			}
			if n := m.stats.Faults.Load(); n != 1 { // OP-20
				t.Errorf("%d faults, want 1", n)
			}
			e, ok := errors.AsType[*zkerr.Error](m.write(t.Context(), "/late"))
			if !ok || e.MaybeApplied || !errors.Is(e, c.code) {
				t.Errorf("a later call: %.200v; want %v, certainly not applied", e, c.code)
			}
			if name != "panic" && m.zxid() != before {
				t.Errorf("it advanced from %v to %v", before, m.zxid())
			}
		})
	}
}

// batchByte is the first byte of a batch.
var batchByte = state.AppendBatch(nil, &state.Batch{})[0]

// An undecodable request in a valid batch does no harm. It gets a zxid and a
// code, like the other requests (D9).
func TestUndecodableRequestFailsAlone(t *testing.T) {
	m := alone(t, Config{})
	before := m.zxid()
	var codes []state.Code
	done := make(chan struct{})
	for i, raw := range [][]byte{{}, {99}, {byte(state.ReqTxn), 0, 0, 1}, state.AppendRequest(nil, &state.Request{Kind: state.ReqClose, Session: 12345})} {
		c := NewCall(raw)
		c.After = func(out state.Outcome, err error) {
			if err != nil {
				t.Error(err)
			}
			codes = append(codes, out.Code)
			if i == 3 {
				close(done)
			}
		}
		if err := m.Writes.Enqueue(t.Context(), c, true); err != nil {
			t.Fatal(err)
		}
	}
	<-done
	want := fmt.Sprint([]state.Code{state.ErrMarshalling, state.ErrMarshalling, state.ErrMarshalling, state.ErrSessionExpired})
	if fmt.Sprint(codes) != want || m.zxid() != before+4 {
		t.Errorf("codes %v, %d zxids; want %s and 4", codes, m.zxid()-before, want)
	}
	if err := m.write(t.Context(), "/fine"); err != nil {
		t.Error(err)
	}
}

// A forwarded batch reaches the log only if it names its sender and that
// sender's incarnation, and fits into an entry (D9, P3). Calls from unknown
// peers are rejected.
func TestForgedBatchesAreRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, network := t.Context(), memnet.New(1)
		m := alone(t, Config{Transport: network.Host("m")})
		if err := m.write(ctx, "/before"); err != nil {
			t.Fatal(err)
		}
		session := m.session(t, time.Minute)
		evil, stranger := peer(t, network, "evil", m.peers.cluster()), peer(t, network, "stranger", "")
		// asked returns the code of a response.
		asked := func(n *raftnet.Net, kind byte, body []byte) state.Code {
			t.Helper()
			brief, cancel := context.WithTimeout(ctx, 10*time.Second)
			defer cancel()
			b, err := n.Call(brief, "m", kind, body)
			if err != nil {
				t.Fatal(err)
			}
			_, err = readResponse(b)
			return state.CodeOf(err)
		}
		steal := state.AppendRequest(nil, request(state.Op{Kind: state.Delete, Path: "/before", Version: -1}))
		batchOf := func(origin string, incarnation uint64, requests ...[]byte) []byte {
			return state.AppendBatch(nil, &state.Batch{Origin: origin, Incarnation: incarnation, Number: 1, Requests: requests})
		}
		synctest.Wait() // a second copy of one of its own batches may be in flight
		index, term := m.raft.LastIndex(), m.store.Term()
		for name, c := range map[string]struct {
			batch []byte
			want  state.Code
		}{
			"in another's name":       {state.AppendBatch(nil, &state.Batch{Origin: "m", Incarnation: m.store.Incarnation, Number: m.plainMachine.st.Origin("m").Last + 1, Requests: [][]byte{steal}}), state.ErrNoAuth},
			"of another incarnation":  {batchOf("evil", 8, steal), state.ErrNoAuth},
			"of an older incarnation": {batchOf("evil", 6, steal), state.ErrNoAuth},
			"too many requests":       {batchOf("evil", 7, make([][]byte, state.MaxBatchRequests+1)...), state.ErrMarshalling},
			"too large":               {batchOf("evil", 7, make([]byte, state.MaxEntryBytes)), state.ErrMarshalling},
			"truncated":               {batchOf("evil", 7, steal)[:20], state.ErrMarshalling},
			"with a tail":             {append(batchOf("evil", 7, steal), 0), state.ErrMarshalling},
			"of another version":      {append([]byte{batchByte, state.NewestFormat + 1}, batchOf("evil", 7, steal)[2:]...), state.ErrMarshalling},
			"an epoch":                {state.AppendEpoch(nil, &state.Epoch{Cluster: "c"}), state.ErrMarshalling},
			"nothing":                 {nil, state.ErrMarshalling},
		} {
			if got := asked(evil, kindForward, c.batch); got != c.want {
				t.Errorf("a batch %s: %v, want %v", name, got, c.want)
			}
		}
		for kind, body := range map[byte][]byte{kindHeartbeat: {0xff}, kindTerm: {1}, kindLeaderDown: {0x80}, kindAdmin: {adminJoin, 0xff}, 99: nil} {
			if got := asked(evil, kind, body); got == 0 {
				t.Errorf("kind %d is answered", kind)
			}
		}
		// A peer that is no member and does not name the ensemble may only say
		// hello, and ask to join.
		for kind, body := range map[byte][]byte{
			kindForward: batchOf("stranger", 7, steal), kindHeartbeat: appendSessionIDs(nil, []state.SessionID{session}), kindReadIndex: nil, kindTerm: make([]byte, 8), kindStatus: nil,
			kindLeaderDown: nil, kindAdmin: codec.AppendString([]byte{adminRemove}, "m"),
		} {
			if got := asked(stranger, kind, body); got != state.ErrNotMember {
				t.Errorf("kind %d of a stranger: %v, want ErrNotMember", kind, got)
			}
		}
		if got := asked(stranger, kindHello, nil); got != 0 {
			t.Errorf("a stranger's hello: %v, want success", got)
		}
		if err := stranger.Raft().RequestVote("m", "m", &raft.RequestVoteRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: 3, ID: []byte("stranger"), Addr: []byte("stranger")}, Term: term + 1000}, &raft.RequestVoteResponse{}); err == nil {
			t.Error("a stranger may ask for votes")
		}
		if now := m.raft.LastIndex(); now != index || m.store.Term() != term {
			t.Errorf("%d entries reached the log, term %d was %d; want none, and the same term", now-index, m.store.Term(), term)
		}
		// A batch in its own name reaches the log, but the state ignores it:
		// its origin is no member.
		brief, cancel := context.WithTimeout(ctx, time.Second)
		evil.Call(brief, "m", kindForward, batchOf("evil", 7, steal))
		cancel()
		if m.raft.LastIndex() != index+1 || m.plainMachine.st.Origin("evil") != nil || m.plainMachine.st.Find("/before") == nil {
			t.Error("a batch from a non-member was applied")
		}
		b, err := evil.Call(ctx, "m", kindHeartbeat, appendSessionIDs(nil, []state.SessionID{1, session}))
		if err != nil {
			t.Fatal(err)
		}
		if r, err := readResponse(b); err != nil || fmt.Sprint(readSessionIDs(&r)) != fmt.Sprint([]state.SessionID{1}) {
			t.Errorf("a heartbeat of a session that is not there: %v, want session 1 refused", err)
		}
		if err := errors.Join(m.Life.Failure(), m.write(ctx, "/after")); err != nil {
			t.Error(err)
		}
	})
}

// A refusal with a known cause stops the refused member, and no other. Other
// refusals are ignored.
func TestRefusalStopsTheRefusedMember(t *testing.T) {
	for _, said := range []struct {
		text  string
		cause error
		want  state.Code
	}{
		{"current peers send a code", state.ErrWiped, state.ErrWiped},
		{state.ErrNotMember.Error() + ` is the name of a member`, state.ErrClusterMismatch, 0},
		// The first release sends only text.
		{state.ErrNotMember.Error() + `: "m" was removed`, nil, state.ErrNotMember},
		{"member came back without its storage: remove it", nil, state.ErrWiped},
		{state.ErrClusterMismatch.Error() + `: "a", "b"`, nil, 0}, // it has a leader: the other one is wrong
		{`an earlier incarnation of "m"`, nil, state.ErrWiped},
		{"too many streams", nil, 0},
		{state.ErrNotEmpty.Error() + " what it should contain", nil, 0},
	} {
		m := alone(t, Config{})
		m.peers.streamRefused(&raftnet.RefusedError{ID: "other", Reason: said.text, Cause: said.cause})
		if said.want != 0 {
			<-m.done
		}
		if got := m.Life.Failure(); state.CodeOf(got) != said.want {
			t.Errorf("%q: got %v, want %v", said.text, got, said.want)
		}
	}
}
