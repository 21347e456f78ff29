// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"reflect"
	"testing"
	"time"

	"github.com/zk/zk/internal/session"
	"github.com/zk/zk/internal/session/feed"
	"github.com/zk/zk/internal/session/watch"
	"github.com/zk/zk/internal/state"
)

var stat = state.Stat{Czxid: 1, Mzxid: 2, Pzxid: 3, Ctime: 4, Mtime: 5, Version: 6, Owner: 7, DataLength: 8, NumChildren: 9}

// fuzzDecoder checks that the samples survive a round trip, and so does any
// other input that decodes.
func fuzzDecoder(f *testing.F, read func([]byte) (Message, error), samples ...Message) {
	for _, m := range samples {
		b := m.Append(nil)
		if got, err := read(b); err != nil || !reflect.DeepEqual(got, m) {
			f.Errorf("%+v, %v; want %+v", got, err, m)
		}
		for n := range len(b) {
			if _, err := read(b[:n]); err == nil {
				f.Errorf("%T was read up to byte %d", m, n)
			}
		}
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		m, err := read(b)
		if err != nil {
			return
		}
		if again, err := read(m.Append(nil)); err != nil || !reflect.DeepEqual(again, m) {
			t.Fatalf("%+v, then %+v, %v; want the same", m, again, err)
		}
	})
}

func FuzzHello(f *testing.F) {
	fuzzDecoder(f, func(b []byte) (Message, error) {
		m, err := ReadHello(b)
		return &m, err
	}, &Hello{Session: 1, Password: "p", Timeout: time.Second, Name: "n", Digests: []string{"u:p"}, MaxEphemerals: 2, MaxWatches: 3, Ensemble: "e", Seen: 4})
}

func FuzzWelcome(f *testing.F) {
	fuzzDecoder(f, func(b []byte) (Message, error) {
		m, err := ReadWelcome(b)
		return &m, err
	}, &Welcome{
		Reason: "r", Session: 1, Password: "p", Timeout: time.Second, Margin: 2, Lease: 3, Identities: []state.Identity{{Scheme: "ip", ID: "::1"}},
		Limits:    session.Limits{Ephemerals: 4, Watches: 5, TxnOps: 6, ValueSize: 7, WatchBuffer: 8},
		LastWrite: 9, Zxid: 10, Now: 11, Ensemble: Ensemble{"e", 6}, Members: []string{"a:1"},
	})
}

func FuzzRequest(f *testing.F) {
	fuzzDecoder(f, func(b []byte) (Message, error) {
		m, err := ReadRequest(b)
		return &m, err
	}, &Request{
		Kind: KindWrite, ID: 1, Path: "/p", After: "a", N: -2, View: 3, Watch: WatchOnceChildren, Since: 4, Acked: 5,
		Ops: []state.Op{{Kind: state.Set, Path: "/q", Data: "d", Version: 6}},
	})
}

// readAsSent decodes a response into the fields from which it was encoded.
func readAsSent(b []byte) (Message, error) {
	return ReadResponse(b, func(uint64) bool { return false })
}

func FuzzResponse(f *testing.F) {
	changed := &Event{Watch: 1, Type: watch.EventChanged, Path: "/p", Zxid: 2, Value: &watch.Value{Data: "d", Stat: stat}}
	fuzzDecoder(f, readAsSent, End{}, changed, &Event{Watch: 1, Type: watch.EventDeleted, Path: "/p", Zxid: 2}, &Reply{
		ID: 1, Zxid: 2, Now: 3, Code: state.ErrNoNode, Reason: "r", N: 4, More: true, Stale: true,
		Nodes: []Node{{"/p", "d", true, false, stat}}, Names: []string{"n"}, ACL: []state.ACL{{Perm: 1, Scheme: "s", ID: "i"}},
		Outcome: state.Outcome{Zxid: 5, Steps: []state.Result{{Path: "/q", Stat: stat}}},
		Changes: []feed.Change{{Zxid: 6, Kind: state.Created, Path: "/r", Data: "e", Stat: stat}},
	})
}
