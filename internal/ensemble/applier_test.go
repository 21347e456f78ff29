// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/zkerr"
)

// faulty is a machine that fails when it is told to.
type faulty struct {
	*plainMachine
	apply   error // from Apply
	replace any   // panics in Replace
	thawed  int
}

func (f *faulty) Apply(w *Work) error {
	if f.apply != nil {
		return f.apply
	}
	return f.plainMachine.Apply(w)
}

func (f *faulty) Replace(st *state.State) {
	if f.replace != nil {
		panic(f.replace)
	}
	f.plainMachine.Replace(st)
}

func (f *faulty) Release(v *state.View) {
	f.thawed++
	f.plainMachine.Release(v)
}

// applierTest is the applier of m, a member that has not started, in an
// ensemble with n.
type applierTest struct {
	*member
	fsm     *applier
	machine *faulty
	index   uint64
}

func newApplierTest(t *testing.T) *applierTest {
	m := unstarted(t)
	x := &applierTest{member: m, fsm: m.applier, machine: &faulty{plainMachine: m.plainMachine}}
	m.node.machine = x.machine
	close(m.Space.learned) // or its writes would wait for the size limit
	x.fsm.ApplyBatch([]*raft.Log{
		{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(firstConfiguration([]Peer{{ID: "m", Voter: true}, {ID: "n", Voter: true}}))},
		x.entry(state.AppendEpoch(nil, &state.Epoch{Cluster: "c"})),
	})
	return x
}

// entry returns the next entry of the log.
func (x *applierTest) entry(data []byte) *raft.Log {
	x.index = max(x.index, 1) + 1
	return &raft.Log{Index: x.index, Term: 1, Data: data, Extensions: state.AppendStamp(nil, state.Stamp{Now: 1000, Format: state.NewestFormat})}
}

// batch returns an entry in which one incarnation of a member creates znodes.
func (x *applierTest) batch(origin string, run, number uint64, paths ...string) *raft.Log {
	f := state.Batch{Origin: origin, Incarnation: run, Number: number}
	for _, path := range paths {
		f.Requests = append(f.Requests, state.AppendRequest(nil, request(create(path))))
	}
	return x.entry(state.AppendBatch(nil, &f))
}

func (x *applierTest) has(path string) (has bool) {
	x.plainMachine.ReadAny(func(st *state.State) { has = st.Find(path) != nil })
	return has
}

func done(c *Call) bool {
	select {
	case <-c.Done:
		return true
	default:
		return false
	}
}

// A caller gets the outcome of its own request, even if its batch is applied in
// parts. Batches of other members, and of an earlier incarnation, may have the
// same numbers (D11).
func TestCallersGetTheirOwnOutcomes(t *testing.T) {
	x := newApplierTest(t)
	run := x.store.Incarnation
	paths := []string{"/a", "/b", "/c", "/d", "/a", "/e", "/f", "/g"}
	var calls []*Call
	for _, path := range paths {
		c := NewCall(state.AppendRequest(nil, request(create(path))))
		calls = append(calls, c)
		if err := x.Writes.Enqueue(t.Context(), c, false); err != nil {
			t.Fatal(err)
		}
	}
	f := x.Writes.proposer.Next()
	if len(f.Requests) != len(calls)+1 {
		t.Fatalf("%d calls wait, and this incarnation has no batch applied; want %d", len(f.Requests), len(calls)+1)
	}
	x.fsm.ApplyBatch([]*raft.Log{x.batch("m", run-1, 1, "/of the last run"), x.batch("n", run, 1, "/of another")})
	if !x.has("/of the last run") || !x.has("/of another") || done(calls[0]) || x.Reads.Current() {
		t.Error("a call got the outcome of another batch")
	}
	x.fsm.ApplyBatch([]*raft.Log{x.entry(f.Data)})
	for i, c := range calls {
		if !done(c) || c.Err != nil || (c.Out.Code != 0) != (i == 4) || i != 4 && c.Out.Steps[0].Path != paths[i] || i > 0 && c.Out.Zxid != calls[i-1].Out.Zxid+1 {
			t.Errorf("%s has %+v, %v; want it done, at the zxid after the one before, and only the fifth refused", paths[i], c.Out, c.Err)
		}
	}
	if n := x.stats.Apply.Summary().Count; n != 3 {
		t.Errorf("%d batches were applied, want 3", n)
	}
}

// buggy is a state machine that panics on each entry.
type buggy struct{ *faulty }

func (buggy) Apply(*Work) error { panic("a bug") }

// P22.
func TestApplyPanicStopsOnlyTheMember(t *testing.T) {
	x := newApplierTest(t)
	x.node.machine = buggy{x.machine}
	x.fsm.ApplyBatch([]*raft.Log{x.batch("n", 1, 1, "/a")})
	if err := x.Life.Failure(); !errors.Is(err, state.ErrSystem) || !strings.Contains(err.Error(), "a bug") {
		t.Errorf("it fails with %v, want ErrSystem that names the panic", err)
	}
}

// An entry that cannot be applied stops the member, with a code that says what
// to do. Earlier entries are applied. After it the member applies nothing, and
// neither takes nor installs a snapshot.
func TestApplyFailureStopsMember(t *testing.T) {
	for name, c := range map[string]struct {
		entry func(x *applierTest) *raft.Log
		fails error
		code  state.Code
	}{
		"another state than the leader's": {fails: fmt.Errorf("%w: digests", state.ErrInconsistent), code: state.ErrInconsistent},
		"a newer format":                  {fails: fmt.Errorf("batch: %w", state.ErrFormat), code: state.ErrUnimplemented},
		"anything else":                   {fails: errFull, code: state.ErrSystem},
		"nothing":                         {entry: func(x *applierTest) *raft.Log { return x.entry(nil) }, code: state.ErrSystem},
		"no stamp": {entry: func(x *applierTest) *raft.Log {
			l := x.batch("n", 1, 2, "/bad")
			l.Extensions = nil
			return l
		}, code: state.ErrSystem},
		"a truncated epoch": {entry: func(x *applierTest) *raft.Log { return x.entry(state.AppendEpoch(nil, &state.Epoch{Cluster: "c"})[:3]) }, code: state.ErrSystem},
	} {
		t.Run(name, func(t *testing.T) {
			x := newApplierTest(t)
			good := x.batch("n", 1, 1, "/good")
			x.fsm.ApplyBatch([]*raft.Log{good})
			x.machine.apply = c.fails
			bad := x.batch("n", 1, 2, "/bad")
			if c.entry != nil {
				bad = c.entry(x)
			}
			if answers := x.fsm.ApplyBatch([]*raft.Log{bad, x.batch("n", 1, 2, "/late")}); len(answers) != 2 {
				t.Errorf("%d answers, want 2", len(answers))
			}
			err := x.Life.Failure()
			if e, ok := errors.AsType[*zkerr.Error](err); !ok || e.Code != c.code || e.Op != "apply" || !errors.Is(err, c.fails) && c.fails != nil || !strings.Contains(err.Error(), "entry ") || strings.Contains(err.Error(), "\n") {
				t.Errorf("it fails with %v, want one line from apply with code %v that names the entry", err, c.code)
			}
			mismatches := int64(0)
			if c.code == state.ErrInconsistent {
				mismatches = 1
			}
			if x.stats.Faults.Load() != 1 || x.stats.Mismatches.Load() != mismatches {
				t.Errorf("%d faults and %d mismatches are counted, want 1 and %d", x.stats.Faults.Load(), x.stats.Mismatches.Load(), mismatches)
			}
			x.machine.apply = nil
			x.fsm.ApplyBatch([]*raft.Log{x.batch("n", 1, 2, "/late")})
			if !x.has("/good") || x.has("/late") || x.applied.Load() != good.Index {
				t.Errorf("it is at entry %d; want %d, with /good and without /late", x.applied.Load(), good.Index)
			}
			if _, now := x.fsm.Snapshot(); now != err {
				t.Errorf("it takes a snapshot: %v, want %v", now, err)
			}
			from := &stream{}
			if now := x.fsm.Restore(from); now != err || !from.closed {
				t.Errorf("it installs a snapshot: %v, want %v and the source closed", now, err)
			}
		})
	}
}

// stream is a snapshot that is being read.
type stream struct {
	bytes.Reader
	closed bool
}

func (s *stream) Close() error {
	s.closed = true
	return nil
}

// sink is where a snapshot is written to.
type sink struct {
	bytes.Buffer
	write, close      error
	closed, cancelled bool
}

func (s *sink) ID() string { return "s" }

func (s *sink) Write(p []byte) (int, error) {
	if s.write != nil {
		return 0, s.write
	}
	return s.Buffer.Write(p)
}

func (s *sink) Close() error {
	s.closed = true
	return s.close
}

func (s *sink) Cancel() error {
	s.cancelled = true
	return nil
}

// A snapshot has the state of the moment at which it was requested. There is
// none before the ensemble has an id, or during a restore. One that cannot be
// written is canceled, and its view is released.
func TestSnapshotFreezesState(t *testing.T) {
	if _, err := unstarted(t).applier.Snapshot(); !errors.Is(err, raft.ErrNothingNewToSnapshot) {
		t.Errorf("of nothing: %v, want raft.ErrNothingNewToSnapshot", err)
	}
	x := newApplierTest(t)
	x.fsm.ApplyBatch([]*raft.Log{x.batch("n", 1, 1, "/early")})
	take := func(s *sink) error {
		t.Helper()
		p, err := x.fsm.Snapshot()
		if err != nil {
			t.Fatal(err)
		}
		defer p.Release()
		return p.Persist(s)
	}
	p, err := x.fsm.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	at := x.zxid()
	x.fsm.ApplyBatch([]*raft.Log{x.batch("n", 1, 2, "/late")})
	var good sink
	if err := p.Persist(&good); err != nil || !good.closed || good.cancelled {
		t.Errorf("got %v, want a sink that is closed and not canceled", err)
	}
	if i := x.Snapshots.latest.Load(); i.Zxid != at || i.Bytes != int64(good.Len()) || x.stats.Snapshots.Summary().Count != 1 {
		t.Errorf("the hook got %+v of %d bytes at %v; want that size and zxid, counted once", i, good.Len(), at)
	}
	p.Release()
	if x.machine.thawed != 1 {
		t.Error("the view was not released")
	}
	if st, err := state.ReadSnapshot(&good.Buffer); err != nil || st.Find("/early") == nil || st.Find("/late") != nil {
		t.Errorf("the snapshot differs: %v", err)
	}
	full := sink{write: errFull}
	if err := take(&full); !errors.Is(err, errFull) || !full.cancelled || full.closed {
		t.Errorf("a sink that fails to write: %v; want errFull, and the sink canceled and not closed", err)
	}
	if err := take(&sink{close: errFull}); !errors.Is(err, errFull) {
		t.Errorf("a sink that fails to close: %v, want errFull", err)
	}
	part := state.AppendRequest(nil, &state.Request{Kind: state.ReqPart, Restore: 5, Data: "x"})
	x.fsm.ApplyBatch([]*raft.Log{x.entry(state.AppendBatch(nil, &state.Batch{Origin: "n", Incarnation: 1, Number: 3, Requests: [][]byte{part}}))})
	if _, err := x.fsm.Snapshot(); !errors.Is(err, state.ErrStaged) {
		t.Errorf("during a restore: %v, want ErrStaged", err)
	}
	x.plainMachine.change(func() { x.plainMachine.st = state.New(); x.plainMachine.st.Cluster = "c" })
	x.Life.cancel()
	var late sink
	if err := take(&late); !errors.Is(err, state.ErrClosed) || !late.cancelled {
		t.Errorf("a snapshot of a stopping member: %v, want ErrClosed and the sink canceled", err)
	}
	if n := x.stats.Snapshots.Summary().Count; n != 1 {
		t.Errorf("%d snapshots are counted, want 1", n)
	}
}

// Callers whose batch is in an installed snapshot get their outcomes from it. A
// batch that the snapshot lacks stays in flight. If the outcomes are missing,
// which should never happen, the callers get an error.
func TestInstalledSnapshotCompletesCalls(t *testing.T) {
	for name, c := range map[string]struct {
		acked uint64 // in the last batch
		run   uint64 // by how much it is older
		old   bool   // the snapshot has no batch of the member
		want  error
	}{
		"with the outcome":          {},
		"of an earlier incarnation": {run: 1},
		"without the outcome":       {acked: 1, want: state.ErrSystem},
		"of long ago":               {old: true},
	} {
		t.Run(name, func(t *testing.T) {
			x, far := newApplierTest(t), newApplierTest(t)
			call := NewCall(state.AppendRequest(nil, request(create("/x-"))))
			if err := x.Writes.Enqueue(t.Context(), call, false); err != nil {
				t.Fatal(err)
			}
			f := x.Writes.proposer.Next()
			f.Incarnation -= c.run
			far.fsm.ApplyBatch([]*raft.Log{far.batch("n", 1, 1, "/x-"), far.batch("n", 1, 2, "/x-")})
			if !c.old {
				far.fsm.ApplyBatch([]*raft.Log{far.entry(state.AppendBatch(nil, &f.Batch))})
			}
			if c.acked > 0 {
				far.fsm.ApplyBatch([]*raft.Log{far.entry(state.AppendBatch(nil, &state.Batch{Origin: "m", Incarnation: f.Incarnation, Number: 2, Acked: c.acked}))})
			}
			var s sink
			p, err := far.fsm.Snapshot()
			if err := errors.Join(err, p.Persist(&s)); err != nil {
				t.Fatal(err)
			}
			from := &stream{Reader: *bytes.NewReader(s.Bytes())}
			if err := x.fsm.Restore(from); err != nil || !from.closed || !x.has("/x-0000000001") || x.zxid() != far.zxid() {
				t.Fatalf("got %v, want a closed reader and the snapshot's state", err)
			}
			answered := c.run == 0 && !c.old
			if done(call) != answered || !errors.Is(call.Err, c.want) || answered && c.want == nil && call.Out.Steps[0].Path != "/x-0000000002" {
				t.Errorf("the outcome is %+v, %v; want answered %t, with error %v", call.Out, call.Err, answered, c.want)
			}
			if others := x.peers.others(); len(others) != 1 || others[0] != "n" || x.stats.Elections.epoch != 1 {
				t.Errorf("it knows %q; want only n, after one epoch", others)
			}
		})
	}
}

// A snapshot that cannot be read or installed stops the member, which keeps its
// old state.
func TestDamagedSnapshotStopsMember(t *testing.T) {
	x := newApplierTest(t)
	var s sink
	p, err := x.fsm.Snapshot()
	if err := errors.Join(err, p.Persist(&s)); err != nil {
		t.Fatal(err)
	}
	good := s.Bytes()
	for name, c := range map[string]struct {
		snapshot []byte
		panics   any
		code     state.Code
	}{
		"cut":                    {good[:len(good)/2], nil, state.ErrDataInconsistency},
		"panics":                 {good, "oh", state.ErrSystem},
		"of a later incarnation": {append([]byte{good[0], 99}, good[2:]...), nil, 0},
	} {
		x := newApplierTest(t)
		x.fsm.ApplyBatch([]*raft.Log{x.batch("n", 1, 1, "/mine")})
		x.machine.replace = c.panics
		err := x.fsm.Restore(io.NopCloser(bytes.NewReader(c.snapshot)))
		if e, ok := errors.AsType[*zkerr.Error](err); !ok || c.code != 0 && e.Code != c.code || x.Life.Failure() != err || !x.has("/mine") {
			t.Errorf("%s: %v, and the member says %v; want the same error, with code %v if that is set, and /mine kept", name, err, x.Life.Failure(), c.code)
		}
		x.fsm.ApplyBatch([]*raft.Log{x.batch("n", 1, 2, "/late")})
		if x.has("/late") {
			t.Errorf("%s: the member keeps running", name)
		}
	}
}

// The propagation delay is measured by the wall clocks, and only for entries
// that arrived after the start.
func TestPropagationTimesOnlyNewEntries(t *testing.T) {
	x := newApplierTest(t)
	x.cfg.Now = func() time.Time { return time.UnixMilli(1250) }
	x.lastAtStart = x.index + 1
	x.fsm.ApplyBatch([]*raft.Log{x.batch("n", 1, 1, "/read from the log"), x.batch("n", 1, 2, "/news")})
	if s := x.stats.Propagation.Summary(); s.Count != 1 || s.Sum != 250*time.Millisecond {
		t.Errorf("got %+v, want one sample of 250ms", s)
	}
}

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
