// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
	"github.com/zk/zk/zktest"
)

// A client is never told that its session is closed while it may still be
// alive. The connection ends without a reply, and the client closes the session
// through another member (WP-27).
func TestUnconfirmedCloseGetsNoReply(t *testing.T) {
	for name, stop := range map[string]func(e *ensemble, i int){
		"crash": func(e *ensemble, i int) {
			e.Isolate(i)
			time.AfterFunc(100*time.Millisecond, func() { e.Crash(i) })
		},
		"shutdown": func(e *ensemble, i int) {
			e.Isolate(i)
			time.AfterFunc(100*time.Millisecond, func() { e.Member(i).Shutdown(e.ctx) })
		},
		"no leader": func(e *ensemble, i int) { e.Isolate(i) },
		"removed": func(e *ensemble, i int) {
			must(e.t, e.Member((i+1)%3).RemoveMember(e.ctx, zktest.Name(i)))
		},
		"removed and partitioned": func(e *ensemble, i int) {
			e.Isolate(i)
			must(e.t, e.Member((i+1)%3).RemoveMember(e.ctx, zktest.Name(i)))
			e.Heal()
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 3, zktest.Config{}, nil, func(t *testing.T, e *ensemble) {
				i := (e.leader() + 1) % 3
				c, o := e.open(i), e.open((i+1)%3)
				c.want(0, zkproto.OpCreate, createBody("/lock", "", 1))
				began := time.Now()
				stop(e, i)
				c.xid++
				if _, err := c.nc.Write(append(zkproto.AppendInt(nil, 8),
					zkproto.RequestHeader{Xid: c.xid, Op: zkproto.OpCloseSession}.Append(nil)...)); err == nil {
					c.wantClosed()
				}
				if d := time.Since(began); d > 5*time.Second {
					t.Errorf("it was kept waiting for %v, want at most 5s", d)
				}
				e.attach((i+1)%3, c, 0).want(0, zkproto.OpCloseSession, nil)
				o.want(0, zkproto.OpSync, path("/"))
				o.want(zk.ErrNoNode, zkproto.OpExists, pathWatch("/lock", false))
			})
		})
	}
}

// A session is closed even if its client hangs up before the reply (WP-27).
func TestCloseWorksIfClientHangsUp(t *testing.T) {
	bubble(t, 3, zktest.Config{}, nil, func(t *testing.T, e *ensemble) {
		for _, before := range [][]zkproto.Opcode{
			nil, {zkproto.OpSetData}, {zkproto.OpGetData, zkproto.OpSetData, zkproto.OpGetData, zkproto.OpSetData},
		} {
			i := (e.leader() + 1) % 3
			c, o := e.open(i), e.open((i+1)%3)
			c.want(0, zkproto.OpCreate, createBody("/lock", "", 1))
			var b []byte
			add := func(op zkproto.Opcode, body []byte) {
				c.xid++
				b = append(zkproto.RequestHeader{Xid: c.xid, Op: op}.Append(zkproto.AppendInt(b, int32(8+len(body)))),
					body...)
			}
			for _, op := range before {
				body := pathWatch("/lock", false)
				if op == zkproto.OpSetData {
					body = setBody("/lock", "", -1)
				}
				add(op, body)
			}
			add(zkproto.OpCloseSession, nil)
			c.write(b)
			c.nc.Close()
			time.Sleep(time.Second)
			o.want(0, zkproto.OpSync, path("/"))
			o.want(zk.ErrNoNode, zkproto.OpExists, pathWatch("/lock", false))
		}
	})
}
