// SPDX-License-Identifier: Apache-2.0

package remote_test

import (
	"bytes"
	"context"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/session/remote"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/zktest"
)

// Views and watches are limited for each client, and the member frees them when
// they end or the client goes (RS-10).
func TestRemoteViewsAndWatchesAreBounded(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		r, err := c.Client(ctx, "client")
		must(t, err)
		s, err := r.NewSession(ctx, zk.SessionConfig{MaxWatches: 1})
		must(t, err)
		for range 2 {
			watching, cancel := context.WithCancel(ctx)
			_, _, ch, err := s.ExistsW(watching, "/a")
			must(t, err)
			_, _, _, err = s.ExistsW(watching, "/b")
			rig.Wants(t, err, zk.ErrThrottled)
			cancel()
			if _, ok := <-ch; ok {
				t.Error("an event came, want the channel closed")
			}
			synctest.Wait()
		}

		var nest func(depth int, innermost func(*zk.View) error) error
		nest = func(depth int, innermost func(*zk.View) error) error {
			return s.View(ctx, func(v *zk.View) error {
				if depth == 1 {
					return innermost(v)
				}
				return nest(depth-1, innermost)
			})
		}
		rig.Wants(t, nest(1025, func(*zk.View) error { return nil }), zk.ErrThrottled) // no room will come
		rig.Create(t, ctx, s, "/a", 0)
		rig.Wants(t, nest(1024, func(v *zk.View) error {
			offline(t, ctx, c, "client", s, func() {})
			must(t, s.Delete(ctx, "/a", 0))
			_, err := v.Get("/a")
			return err
		}), zk.ErrViewExpired)
		synctest.Wait()
		if st := c.Member(0).Stats(); st.Watches != 0 || st.KeptBytes != 0 {
			t.Errorf("%d watches and %d bytes of views are left, want none", st.Watches, st.KeptBytes)
		}

		_, err = s.Txn(ctx, slices.Repeat([]zk.Op{zk.OpSet("/", make([]byte, 1<<19), 0)}, 3)...)
		rig.Wants(t, err, zk.ErrTooLarge)
		_, err = s.Txn(ctx, slices.Repeat([]zk.Op{zk.OpSet("/", make([]byte, 1<<19), 0)}, 5)...)
		rig.Wants(t, err, zk.ErrTooLarge)

		for _, err := range s.ChildrenSeq(ctx, "/", strings.Repeat("x", 2<<20)) {
			rig.Wants(t, err, zk.ErrTooLarge)
		}

		// More callers than the session's record has room for wait for their
		// turn.
		var writers sync.WaitGroup
		for range 3000 {
			writers.Go(func() {
				if _, err := s.Create(ctx, "/n-", nil, zk.Sequential); err != nil {
					t.Error(err)
				}
			})
		}
		writers.Wait()
	})
}

// requestsOf turns every six bytes into a request that decodes. Its fields are
// drawn from few values, so that they meet.
func requestsOf(b []byte) (list []*remote.Request) {
	texts := []string{"/", "/a", "/a/n-0000000001", "/a/hidden", "/missing", "/zookeeper/config", "", "n-0000000001", "/a/", "x/y"}
	steps := []state.Op{
		{Kind: state.Create, Path: "/a/n-", Mode: state.Sequential | state.Ephemeral}, {Kind: state.DeleteTree, Path: "/a"},
		{Kind: state.Check, Path: "/a", Version: -1}, {Kind: state.Set, Path: "bad"},
	}
	for ; len(b) >= 6; b = b[6:] {
		list = append(list, &remote.Request{
			Kind: remote.KindRenew + remote.Kind(b[0])%remote.KindChanges, ID: uint64(b[1] % 16), View: uint64(b[1] / 16),
			Path: texts[int(b[2]%16)%len(texts)], After: texts[int(b[2]/16)%len(texts)], N: int64(int8(b[3])),
			Watch: remote.WatchKind(b[4] % 8), Since: zk.Zxid(b[4]/8) - 2, Acked: uint64(b[5] / 16), Ops: steps[b[5]%4:][:min(b[5]/4%4, 4-b[5]%4)],
		})
	}
	return list
}

// Whatever a client asks for, in whatever order, the member keeps running and
// frees what it held for that client (RS-10).
func FuzzServeSession(f *testing.F) {
	for kind := range byte(remote.KindChanges) {
		open := byte(remote.KindOpenView - remote.KindRenew)
		f.Add([]byte{open, 1, 0, 0, 0, 0, kind, 0x12, 0x21, 1, kind, 4, kind, 0x13, 0x72, 200, 7 + 8*kind, 9, kind, 0x13, 0x93, 0, 2, 5})
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		zktest.Run(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
			m := c.Member(0)
			s := rig.Session(t, ctx, m)
			rig.Create(t, ctx, s, "/a/n-", zk.Sequential|zk.Parents)
			rig.Create(t, ctx, s, "/a/n-", zk.Sequential)
			_, err := s.Do(ctx, zk.OpCreate("/a/hidden", []byte("secret"), 0).WithACL(zk.ACL{Perm: zk.PermWrite, Scheme: "world", ID: "anyone"}))
			must(t, err)

			near, far := net.Pipe()
			served := make(chan error)
			go func() { served <- m.ServeSession(ctx, far, zk.SessionConfig{}) }()
			conn := remote.NewConn(near)
			conn.Send(&remote.Hello{})
			for _, q := range requestsOf(b) {
				conn.Send(q)
			}
			go func() {
				for b, err := conn.Read(remote.MaxReply); err == nil; b, err = conn.Read(remote.MaxReply) {
					if bytes.Contains(b, []byte("secret")) {
						t.Error("the client has read what it may not")
					}
				}
			}()
			synctest.Wait()
			conn.Close()
			<-served
			_, err = s.Set(ctx, "/", []byte("changed"), zk.AnyVersion)
			must(t, err)
			if st := m.Stats(); st.Watches != 0 || st.KeptBytes != 0 {
				t.Errorf("%d watches and %d bytes of views are left, want none", st.Watches, st.KeptBytes)
			}
		})
	})
}
