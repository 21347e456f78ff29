// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"io"
	"net"
	"testing"
	"time"

	"github.com/zk/zk/internal/session"
	"github.com/zk/zk/internal/session/feed"
	"github.com/zk/zk/internal/session/watch"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testkit/samples"
	"github.com/zk/zk/internal/util/codec"
)

// Released members and clients reject trailing bytes after these messages, so a new field needs a new
// Kind or Version. The literals have no keys, and stop compiling when a field is added.
var _ = []any{
	Hello{"", 0, 0, "", 0, "", nil, 0, 0},
	Welcome{Ensemble{"", 0}, 0, "", 0, "", 0, 0, 0, nil, nil, session.Limits{}, 0, 0, 0},
	Request{0, 0, "", "", 0, 0, 0, 0, 0, nil, false},
	Reply{0, 0, 0, 0, "", 0, false, []Node{{"", "", false, false, state.Stat{}}}, nil, nil, state.Outcome{}, nil, false, nil},
	Event{0, 0, "", 0, nil},
}

func samplesOf[T any](t *testing.T, f *samples.File, encode func(*T, []byte) []byte, read func([]byte) (T, error)) samples.Message[T] {
	return samples.Of(f, func(b []byte, m T) []byte { return encode(&m, b) }, func(r *codec.Reader) T {
		m, err := read(r.Rest())
		testkit.Must(t, err)
		return m
	})
}

// Each field has another value, and each boolean a sample of its own, so that a
// swap shows. The log's samples have all kinds of operation.
func TestFormatsOfMessages(t *testing.T) {
	f := samples.Open(t, "testdata/formats/messages.txt")

	hellos := samplesOf(t, f, (*Hello).Append, ReadHello)
	hellos.Pin("hello", Hello{
		Ensemble: "e", Seen: 2, Session: 3, Password: "p", Timeout: 4, Name: "n", Digests: []string{"u:p"}, MaxEphemerals: 5, MaxWatches: 6,
	})

	welcomes := samplesOf(t, f, (*Welcome).Append, ReadWelcome)
	welcomes.Pin("welcome", Welcome{
		Ensemble: Ensemble{ID: "e", Format: 13}, Code: state.ErrNoAuth, Reason: "r", Session: 12, Password: "p",
		Timeout: time.Second, Margin: 2, Lease: 3, Identities: []state.Identity{{Scheme: "s", ID: "i"}}, Members: []string{"m"},
		Limits:    session.Limits{Ephemerals: 4, Watches: 5, TxnOps: 6, ValueSize: 7, WatchBuffer: 8},
		LastWrite: 9, Zxid: 10, Now: 11,
	})

	samplesOf(t, f, (*Request).Append, ReadRequest).Pin("request", Request{
		Kind: KindWrite, ID: 1, Path: "/p", After: "a", N: -2, View: 3, Watch: WatchOnceChildren, Since: 4, Acked: 5,
		Ops: []state.Op{{Kind: state.Set, Path: "/q", Data: "d", Version: 6}},
	})

	responses := samplesOf(t, f, func(m *Message, b []byte) []byte { return (*m).Append(b) }, readAsSent)
	responses.Pin("end", End{})
	responses.Pin("event", &Event{Watch: 3, Type: watch.EventChildren, Path: "/p", Zxid: 5})
	stat := state.Stat{
		Czxid: 1, Mzxid: 2, Pzxid: 3, Ctime: 4, Mtime: 5, Version: 6, Cversion: 7, Aversion: 8, Owner: 9, DataLength: 10, NumChildren: 11,
	}
	responses.Pin("event-value", &Event{Watch: 3, Type: watch.EventChanged, Path: "/p", Zxid: 5, Value: &watch.Value{Data: "d", Stat: stat}})
	reply := func(more, stale bool) *Reply {
		return &Reply{
			ID: 1, Zxid: 2, Now: 3, Code: state.ErrNoNode, Reason: "r", N: 4, More: more, Stale: stale,
			Nodes: []Node{{Path: "/p", Data: "d", Stat: stat}, {Null: true}, {PathOnly: true}},
			Names: []string{"n"}, ACL: []state.ACL{{Perm: 1, Scheme: "s", ID: "i"}},
			Outcome: state.Outcome{Zxid: 5, Code: state.ErrNoAuth, ID: 6, Steps: []state.Result{{Code: state.ErrBadVersion, Path: "/q", Stat: stat}}},
			Changes: []feed.Change{{Zxid: 7, Kind: state.Created, Path: "/r", Data: "e", Stat: stat}},
		}
	}
	responses.Pin("reply-more", reply(true, false))
	responses.Pin("reply-stale", reply(false, true))
}

func numbers[T ~uint8 | ~int](list ...T) (b []byte) {
	for _, n := range list {
		b = append(b, byte(n))
	}
	return b
}

func TestFormatsOfNumbers(t *testing.T) {
	f := samples.Open(t, "testdata/formats/numbers.txt")
	f.Pin("kinds", numbers(
		KindRenew, KindClose, KindRelease, KindWrite, KindSync, KindGet, KindExists, KindChildren, KindACL, KindNames,
		KindNumbered, KindPreceding, KindWatch, KindResume, KindOpenView, KindViewGet, KindViewNames, KindViewPrev,
		KindViewWalk, KindChanges, KindTurn))
	f.Pin("tenant-kinds", numbers(KindTenant, KindFront))
	f.Pin("feed-flags", numbers(FeedChildren, FeedWait, FeedStale))
	f.Pin("watches", numbers(WatchNode, WatchSubtree, WatchChildSet, WatchCreated, WatchOnceData, WatchOnceAbsent, WatchOnceChildren))
	f.Pin("watch-flags", numbers(WatchAccess, WatchValues))
	f.Pin("events", numbers(
		watch.EventCreated, watch.EventDeleted, watch.EventChanged, watch.EventChildren, watch.EventOverflow, watch.EventSession))
	f.Pin("changes", numbers(state.Created, state.Deleted, state.Changed, state.Children, state.ACLChanged))
	f.Pin("linearizable", []byte{byte(session.Linearizable)})
}

func TestFormatsOfFrames(t *testing.T) {
	f := samples.Open(t, "testdata/formats/frames.txt")
	kinds := []frameKind{frameAsk, frameAck, framePart, frameAhead, frameMessage}
	frames := appendHead(appendHead(nil, frameAsk, 300), frameAck, 400)
	for _, kind := range kinds[2:] {
		frames = appendFrame(frames, kind, End{})
	}
	frames = f.Pin("frames", frames)

	here, there := net.Pipe()
	defer here.Close()
	go func() {
		there.Write(frames)
		there.Close()
	}()
	c := NewConn(here)
	for _, want := range kinds {
		if got, _, err := c.readFrame(MaxReply); got != want || err != nil {
			t.Fatalf("a frame of kind %d, %v; want kind %d", got, err, want)
		}
	}
	if _, _, err := c.readFrame(MaxReply); err != io.EOF || c.owed != 300 {
		t.Errorf("%v, with %d bytes to acknowledge; want EOF and 300", err, c.owed)
	}
}
