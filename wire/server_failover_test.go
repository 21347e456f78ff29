// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"fmt"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
	"github.com/zk/zk/zktest"
)

// A session that moves keeps its ephemerals and sets its watches again. Later
// requests on the old connection are not applied (WP-34, WP-52, SS-15, SS-18,
// WT-2, WT-30 to WT-33, DM-38, TR-21, TR-22).
func TestSessionMovesBetweenMembers(t *testing.T) {
	bubble(t, 3, zktest.Config{}, nil, func(t *testing.T, e *ensemble) {
		x, o := e.open(0), e.open(2)
		x.want(0, zkproto.OpCreate, createBody("/e", "", 1))
		x.want(0, zkproto.OpCreate, createBody("/x", "", 0))
		x.want(0, zkproto.OpGetData, pathWatch("/x", true))
		seen := x.call(zkproto.OpPing, nil).Zxid
		o.want(0, zkproto.OpSetData, setBody("/x", "1", -1)) // before y attaches
		y := e.attach(1, x, seen)
		y.want(0, zkproto.OpSetWatches, watchesBody(seen, []string{"/x", "/e"}, []string{"/n"}, []string{"/"}))
		if ev := y.takeEvents(); ev != "3:/x" { // WT-32
			t.Errorf("catching up: %q, want %q", ev, "3:/x")
		}
		if p := y.want(0, zkproto.OpGetEphemerals, path("/")); fmt.Sprint(p.Texts()) != "[/e]" {
			t.Error("the session has other ephemerals, want [/e]")
		}
		// x may still get events, but no reply (WP-34).
		x.nc.Write(zkproto.AppendInt(nil, 0)[:0])
		b := append(zkproto.RequestHeader{Xid: 9, Op: zkproto.OpSetData}.Append(nil), setBody("/x", "stale", -1)...)
		x.nc.Write(append(zkproto.AppendInt(nil, int32(len(b))), b...))
		for b := x.receive(); b != nil; b = x.receive() {
			if p := zkproto.NewFrameDecoder(b).Int(); p != zkproto.XidEvent {
				t.Errorf("the old connection was answered: %x", b)
			}
		}
		y.want(0, zkproto.OpSetData, setBody("/x", "2", 1)) // x's write was not applied
		o.want(0, zkproto.OpSync, path("/"))
		o.want(0, zkproto.OpCreate, createBody("/n", "", 0))
		if p := y.want(0, zkproto.OpSync, path("/")); p.Zxid == 0 {
			t.Error("the reply to a sync has zxid 0, want the member's")
		}
		if ev := y.takeEvents(); ev != "1:/n 4:/" {
			t.Errorf("events %q, want %q", ev, "1:/n 4:/")
		}
	})
}

// After a leader crash the other members keep their connections, sessions,
// ephemerals and watches. A session of the crashed member attaches elsewhere
// (SS-11, P8).
func TestSessionsSurviveLeaderCrash(t *testing.T) {
	bubble(t, 3, zktest.Config{}, nil, func(t *testing.T, e *ensemble) {
		l := e.leader()
		kept, lost := e.open((l+1)%3), e.open(l)
		kept.want(0, zkproto.OpCreate, createBody("/kept", "", 1))
		lost.want(0, zkproto.OpCreate, createBody("/lost", "", 1))
		kept.want(zk.ErrNoNode, zkproto.OpExists, pathWatch("/later", true))
		seen := lost.call(zkproto.OpPing, nil).Zxid
		must(t, e.Crash(l))
		lost.wantClosed() // the server saw that its member stopped
		kept.want(0, zkproto.OpCreate, createBody("/later", "", 0))
		again := e.attach((l+2)%3, lost, seen)
		if p := again.want(0, zkproto.OpGetEphemerals, path("/")); fmt.Sprint(p.Texts()) != "[/lost]" {
			t.Error("the session has other ephemerals, want [/lost]")
		}
		if ev := kept.takeEvents(); ev != "1:/later" {
			t.Errorf("events %q, want %q", ev, "1:/later")
		}
	})
}
