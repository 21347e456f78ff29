// SPDX-License-Identifier: Apache-2.0

package remote_test

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/zktest"
)

// A caller that is alone waits for nobody, whatever has become of earlier calls.
// In a bubble, a read takes time only if it waits for a timer.
func TestCanceledCallsLeaveNoDelay(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := rig.RemoteSession(t, ctx, c, "client")
		const roundTrip = 10 * time.Millisecond
		c.ClientNetwork().Slow("client", zktest.Name(0), roundTrip/2)
		for name, call := range map[string]func(context.Context){
			"read":  func(ctx context.Context) { s.Get(ctx, "/") },
			"watch": func(ctx context.Context) { s.GetW(ctx, "/") },
			"write": func(ctx context.Context) { s.Set(ctx, "/", nil, zk.AnyVersion) },
		} {
			for _, patience := range []time.Duration{roundTrip / 4, roundTrip, time.Second} {
				var callers sync.WaitGroup
				for range 20 {
					callers.Go(func() {
						brief, cancel := context.WithTimeout(ctx, patience)
						defer cancel()
						call(brief)
					})
				}
				callers.Wait()
				must(t, s.Sync(ctx)) // the late replies come before this one
				began := time.Now()
				_, _, err := s.Get(ctx, "/")
				if took := time.Since(began); err != nil || took != roundTrip {
					t.Errorf("after a %s with %v to live, a read took %v, %v; want %v", name, patience, took, err, roundTrip)
				}
			}
		}
	})
}

// choppy is a socket that passes bytes in pieces of any size, and stalls now and then.
type choppy struct {
	net.Conn
	reading, writing *rand.Rand
}

func piece(r *rand.Rand, b []byte) []byte {
	if r.IntN(50) == 0 {
		time.Sleep(5 * time.Millisecond)
	}
	return b[:min(len(b), 1+r.IntN(1<<r.IntN(18)))]
}

func (c *choppy) Read(b []byte) (int, error) { return c.Conn.Read(piece(c.reading, b)) }

func (c *choppy) Write(b []byte) (n int, err error) {
	for n < len(b) && err == nil {
		var more int
		more, err = c.Conn.Write(piece(c.writing, b[n:]))
		n += more
	}
	return n, err
}

// Connections share their buffers. Still, what a caller gets is its own: it stays as
// it is, and the caller may change it.
func TestCallersOwnWhatTheyGet(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		var callers sync.WaitGroup
		var mu sync.Mutex
		var checks []func()
		for client := range uint64(3) {
			var a addresses
			a.point(func(nc net.Conn) {
				to(c.Member(0))(&choppy{nc, rand.New(rand.NewPCG(client, 1)), rand.New(rand.NewPCG(client, 2))})
			})
			_, s := a.open(t, ctx)
			for i, size := range []int{0, 1, 1000, 1100, 16 << 10, 70 << 10, 300 << 10} {
				callers.Go(func() {
					check := writeAndRead(t, ctx, s, fmt.Sprintf("/%d-%d", client, i), size)
					mu.Lock()
					defer mu.Unlock()
					checks = append(checks, check)
				})
			}
		}
		callers.Wait()
		for _, check := range checks {
			check()
		}
	})
}

// writeAndRead returns a function that checks what the reads have returned.
func writeAndRead(t *testing.T, ctx context.Context, s *zk.Session, path string, size int) (check func()) {
	value := strings.Repeat(path, size)[:size]
	names := []string{"a" + path[1:], "b" + strings.Repeat(path[1:], 100), "c"}
	ops := []zk.Op{zk.OpCreate(path, []byte(value), zk.Persistent)}
	for _, name := range names {
		ops = append(ops, rig.OpCreate(path+"/"+name))
	}
	_, err0 := s.Txn(ctx, ops...)
	kept, _, err1 := s.Get(ctx, path)
	text, _, err2 := s.GetString(ctx, path)
	children, _, err3 := s.Children(ctx, path)
	changed, _, _, err4 := s.GetW(ctx, path)
	clear(changed[:cap(changed)])
	again, _, err5 := s.Get(ctx, path)
	null, _, err6 := s.Get(ctx, path+"/c")
	return func() {
		for _, err := range []error{err0, err1, err2, err3, err4, err5, err6} {
			must(t, err)
		}
		if string(kept) != value || text != value || string(again) != value || !slices.Equal(children, names) {
			t.Errorf("%s: what was read differs from what was written", path)
		}
		if !bytes.Equal(changed, make([]byte, size)) {
			t.Errorf("%s: the caller's change was overwritten", path)
		}
		if kept == nil || null != nil {
			t.Errorf("%s: data is nil: %v, null data is nil: %v; want false and true", path, kept == nil, null == nil)
		}
	}
}
