// SPDX-License-Identifier: Apache-2.0

package watch

import (
	"bytes"
	"flag"
	"math"
	"sync/atomic"
	"testing"

	"github.com/zk/zk/internal/state"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) {
	flag.Set("rapid.seed", "1")
	flag.Set("rapid.checks", "1000")
	goleak.VerifyTestMain(m)
}

func newTable() *Table {
	return NewTable(func(string, state.SessionID) {}, func(func()) bool { return false })
}

// newWatcher returns a session without identities, and without a limit.
func newWatcher(id state.SessionID) *Watcher {
	w := NewWatcher(id, math.MaxInt, &atomic.Pointer[[]state.Identity]{})
	w.ids.Store(&[]state.Identity{})
	return &w
}

// kinds has the names that the golden scripts use.
var kinds = map[string]Kind{
	"data": OnceData, "exists": OnceData, "child": OnceChildren,
	"persistent": Node, "recursive": Subtree, "childset": ChildSet,
}

// channel is a Channel of this package's events.
type channel chan Event

func (c channel) Send(ev Event) { c <- ev }
func (c channel) Len() int      { return len(c) }
func (c channel) Cap() int      { return cap(c) }
func (c channel) Close()        { close(c) }

// recorder keeps the events that it gets.
type recorder struct{ events []Event }

func (r *recorder) Send(ev Event) { r.events = append(r.events, ev) }

// record sets a watch, by the name of its kind, with a receiver of its own.
func record(t *Table, w *Watcher, kind, path string) *recorder {
	r := &recorder{}
	t.Register(w, &Receiver{Sink: r}, path, kinds[kind])
	return r
}

// tree is a state with one open session.
type tree struct {
	*state.State
	stamp   state.Stamp
	session state.SessionID
}

func newTree() *tree {
	t := &tree{State: state.New(), stamp: state.Stamp{Now: 1000, Format: state.NewestFormat, Term: 1}}
	t.OpenEpoch(state.Epoch{Cluster: "c", Members: []state.Member{{ID: "m1", Storage: "s1", Addr: "a1"}}}, t.stamp)
	t.Configure([]state.Server{{ID: "m1", Voter: true}})
	t.session = t.apply(state.Request{Kind: state.ReqOpen, Timeout: 10_000, Password: "pw"}).ID
	return t
}

// apply applies a request, and leaves only its changes in Changes.
func (t *tree) apply(q state.Request) state.Outcome {
	t.Changes = nil
	t.Advance(t.stamp)
	return t.Apply(state.AppendRequest(nil, &q), "m1", t.stamp)
}

func (t *tree) do(op state.Op) state.Outcome {
	return t.apply(state.Request{
		Kind: state.ReqTxn, Session: t.session, AttachZxid: t.Session(t.session).AttachZxid, Ops: []state.Op{op},
	})
}

func create(path string, mode state.CreateMode) state.Op {
	return state.Op{Kind: state.Create, Path: path, Mode: mode}
}

func change(kind state.OpKind, path string) state.Op {
	return state.Op{Kind: kind, Path: path, Version: -1}
}

// snapshot returns a copy of the state that went through a snapshot.
func (t *tree) snapshot(tb interface{ Fatal(...any) }) *state.State {
	var b bytes.Buffer
	f := t.Freeze()
	if _, err := f.Write(&b, func(fn func()) { fn() }); err != nil {
		tb.Fatal(err)
	}
	for f.View.Close(7) {
	}
	got, err := state.ReadSnapshot(&b)
	if err != nil {
		tb.Fatal(err)
	}
	if got.Digest() != t.Digest() {
		tb.Fatal("the snapshot has another digest than the state")
	}
	return got
}
