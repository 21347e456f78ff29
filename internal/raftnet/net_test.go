// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	mrand "math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/test/testsize"
)

// member starts a Net on h, for the tests below. Its id is its address.
func member(t *testing.T, h *hub, id string, change func(*Config)) (*Net, *port) {
	t.Helper()
	p := h.listen(id)
	cfg := Config{
		Transport: p,
		Local:     func() Identity { return Identity{Cluster: "c", ID: id, Storage: "s-" + id, Incarnation: 1, Addr: id} },
		Handle: func(_ context.Context, from Identity, kind byte, req []byte) []byte {
			return fmt.Appendf(nil, "%s to %s: %d %s", from.ID, id, kind, req)
		},
	}
	if change != nil {
		change(&cfg)
	}
	n := New(cfg)
	t.Cleanup(func() { n.Close() })
	return n, p
}

func announce(change func(*Identity)) func(*Config) {
	return func(c *Config) {
		id := c.Local()
		change(&id)
		c.Local = func() Identity { return id }
	}
}

func mustCall(t *testing.T, n *Net, id, want string) {
	t.Helper()
	got, err := n.Call(t.Context(), id, 7, []byte("x"))
	if err != nil || string(got) != want {
		t.Fatalf("call: %q, %v; want %q", got, err, want)
	}
}

func TestCallsReuseOneConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHub()
		a, ap := member(t, h, "a", nil)
		member(t, h, "b", nil)
		for range 100 {
			mustCall(t, a, "b", "a to b: 7 x")
		}
		if d := ap.dials(); d != 1 {
			t.Errorf("%d dials for calls one after the other, want 1", d)
		}
		got, who, err := a.CallAddr(t.Context(), "b", 1, nil)
		if err != nil || string(got) != "a to b: 1 " || who.ID != "b" || who.Storage != "s-b" || who.Incarnation != 1 || who.Cluster != "c" || who.Addr != "b" {
			t.Errorf("CallAddr: %q, %+v, %v; want \"a to b: 1 \" from b at b, with storage s-b, incarnation 1 and cluster c", got, who, err)
		}
		if who, err = a.Probe(t.Context(), "b"); err != nil || who.ID != "b" {
			t.Errorf("Probe: %+v, %v; want b", who, err)
		}
		if _, err = a.Probe(t.Context(), "nobody"); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("Probe of an absent member: %v, want ECONNREFUSED", err)
		}
		if _, err = a.Call(t.Context(), "b", kindReserved, nil); err == nil {
			t.Error("a call with a reserved kind was accepted")
		}
		if _, err = a.Call(t.Context(), "b", 1, make([]byte, defaultMaxFrame+1)); !errors.Is(err, ErrTooLarge) {
			t.Errorf("too large a call: %v, want ErrTooLarge", err)
		}
	})
}

func TestCallSizeIsLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHub()
		a, _ := member(t, h, "a", nil)
		member(t, h, "b", func(c *Config) {
			c.Handle = func(_ context.Context, _ Identity, _ byte, req []byte) []byte {
				return append(req, req[:len(req)/2]...)
			}
		})
		req := make([]byte, 2<<20+77)
		rand.Read(req)
		got, err := a.Call(t.Context(), "b", 0, req)
		if err != nil || !bytes.Equal(got[:len(req)], req) {
			t.Fatalf("%d bytes back, %v; want the request at their start", len(got), err)
		}
		var remote *RemoteError
		if _, err = a.Call(t.Context(), "b", 0, make([]byte, 3<<20)); !errors.As(err, &remote) {
			t.Errorf("too large a response: %v, want an error from the remote side", err)
		}
		if _, err = a.Call(t.Context(), "b", 0, req); err != nil {
			t.Errorf("call after that: %v", err)
		}
	})
}

func TestWithoutTransportCallsFail(t *testing.T) {
	n := New(Config{Local: func() Identity { return Identity{ID: "a"} }})
	if _, err := n.Call(t.Context(), "b", 1, nil); !errors.Is(err, ErrNoTransport) {
		t.Errorf("Call: %v, want ErrNoTransport", err)
	}
	if _, _, err := n.CallAddr(t.Context(), "b", 1, nil); !errors.Is(err, ErrNoTransport) {
		t.Errorf("CallAddr: %v, want ErrNoTransport", err)
	}
	if _, err := n.Probe(t.Context(), "b"); !errors.Is(err, ErrNoTransport) {
		t.Errorf("Probe: %v, want ErrNoTransport", err)
	}
	go func() {
		rpc := <-n.Raft().Consumer()
		rpc.Respond(&raft.TimeoutNowResponse{}, nil)
	}()
	if err := n.TimeoutNow(t.Context(), nil); err != nil {
		t.Errorf("TimeoutNow: %v", err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	if err := n.TimeoutNow(ctx, nil); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("TimeoutNow without a raft: %v, want context.DeadlineExceeded", err)
	}
	if err := n.Close(); err != nil {
		t.Error(err)
	}
	if err := n.TimeoutNow(t.Context(), nil); !errors.Is(err, ErrClosed) {
		t.Errorf("TimeoutNow after Close: %v, want ErrClosed", err)
	}
	if _, err := n.Call(t.Context(), "b", 1, nil); !errors.Is(err, ErrNoTransport) && !errors.Is(err, ErrClosed) {
		t.Errorf("Call after Close: %v, want ErrNoTransport or ErrClosed", err)
	}
}

func TestCallReachesRestartedPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHub()
		a, _ := member(t, h, "a", nil)
		b, _ := member(t, h, "b", nil)
		mustCall(t, a, "b", "a to b: 7 x")
		b.Close()
		if _, err := a.Call(t.Context(), "b", 7, nil); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("call while away: %v, want ECONNREFUSED", err)
		}
		b, _ = member(t, h, "b", nil)
		mustCall(t, a, "b", "a to b: 7 x")
		b.Close()
		member(t, h, "b", announce(func(id *Identity) { id.Incarnation = 2 }))
		mustCall(t, a, "b", "a to b: 7 x") // on a dead connection of the previous incarnation
		if who, err := a.Probe(t.Context(), "b"); err != nil || who.Incarnation != 2 {
			t.Errorf("Probe: %+v, %v; want incarnation 2", who, err)
		}
	})
}

func TestRefusalCarriesReason(t *testing.T) {
	no := errors.New("not a friend")
	for _, c := range []struct {
		name   string
		a, b   func(*Config)
		addrOf string // where a finds b
		check  func(error) bool
	}{
		{"other cluster", nil, announce(func(id *Identity) { id.Cluster = "d" }), "b", func(err error) bool {
			var e *RefusedError
			return errors.As(err, &e) && e.ID == "b" && strings.Contains(e.Reason, `"c"`)
		}},
		{"by the other end", nil, func(c *Config) { c.Admit = func(Identity) error { return no } }, "b", func(err error) bool {
			var e *RefusedError
			return errors.As(err, &e) && e.Reason == no.Error()
		}},
		{"for a known cause", func(c *Config) { c.Causes = []error{io.EOF, no} }, func(c *Config) {
			c.Causes = []error{io.EOF, no, io.ErrNoProgress} // a later release knows more of them
			c.Admit = func(Identity) error { return fmt.Errorf("%w, nor of my friends", no) }
		}, "b", func(err error) bool {
			var e *RefusedError
			return errors.As(err, &e) && e.Cause == no
		}},
		{"for a cause that is not known here", func(c *Config) { c.Causes = []error{io.EOF} }, func(c *Config) {
			c.Causes = []error{io.EOF, no}
			c.Admit = func(Identity) error { return no }
		}, "b", func(err error) bool {
			var e *RefusedError
			return errors.As(err, &e) && e.Cause == nil && e.Reason == no.Error()
		}},
		{"by this end", func(c *Config) {
			c.Admit = func(id Identity) error {
				if id.ID != "b" || id.Storage != "s-b" {
					return fmt.Errorf("wrong identity %+v", id)
				}
				return no
			}
		}, nil, "b", func(err error) bool { return errors.Is(err, no) }},
		{"another member there", func(c *Config) {
			c.Resolve = func(context.Context, string) ([]string, error) { return []string{"b"}, nil }
		}, announce(func(id *Identity) { id.ID = "z" }), "b", func(err error) bool {
			var e *IdentityError
			return errors.As(err, &e) && e.Want == "b" && e.Claimed == "z"
		}},
		{"too long a name", announce(func(id *Identity) { id.Addr = strings.Repeat("x", 256) }), nil, "b", func(err error) bool { return err != nil }},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newHub()
				a, _ := member(t, h, "a", c.a)
				member(t, h, "b", func(cfg *Config) {
					cfg.Handle = func(context.Context, Identity, byte, []byte) []byte { t.Error("a call got through"); return nil }
					if c.b != nil {
						c.b(cfg)
					}
				})
				if _, err := a.Call(t.Context(), "b", 1, nil); !c.check(err) {
					t.Errorf("Call: %v, want the refusal of this case", err)
				}
				if _, err := a.Probe(t.Context(), "b"); !c.check(err) {
					t.Errorf("Probe: %v, want the refusal of this case", err)
				}
				if err := a.Raft().RequestVote("b", "b", vote("a"), new(raft.RequestVoteResponse)); !c.check(err) {
					t.Errorf("RequestVote: %v, want the refusal of this case", err)
				}
			})
		})
	}
}

// A member that is refused still learns the peer's identity.
func TestRefusedProbeLearnsIdentity(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHub()
		a, _ := member(t, h, "a", nil)
		member(t, h, "b", func(c *Config) { c.Admit = func(Identity) error { return errors.New("no") } })
		who, err := a.Probe(t.Context(), "b")
		var refused *RefusedError
		if !errors.As(err, &refused) || who.ID != "b" || who.Incarnation != 1 {
			t.Errorf("got %+v, %v, want the identity of b with a RefusedError", who, err)
		}
	})
}

func TestCanceledCallCancelsHandler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHub()
		a, _ := member(t, h, "a", nil)
		var ended atomic.Int64
		member(t, h, "b", func(c *Config) {
			c.Handle = func(ctx context.Context, _ Identity, kind byte, _ []byte) []byte {
				if kind == 1 {
					<-ctx.Done()
					ended.Add(1)
				}
				return nil
			}
		})
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		start := time.Now()
		if _, err := a.Call(ctx, "b", 1, nil); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("call: %v, want context.DeadlineExceeded", err)
		}
		if took := time.Since(start); took != 3*time.Second {
			t.Errorf("took %v, want 3s", took)
		}
		time.Sleep(salvageTimeout)
		synctest.Wait()
		if ended.Load() != 1 {
			t.Error("the handler does not know that its caller has left")
		}
		if _, err := a.Call(t.Context(), "b", 2, nil); err != nil {
			t.Error(err)
		}
	})
}

// The peer may have closed its listener, so that no dial could replace the connection.
func TestCanceledCallKeepsTheLastConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHub()
		a, port := member(t, h, "a", nil)
		member(t, h, "b", func(c *Config) {
			c.Handle = func(_ context.Context, _ Identity, _ byte, req []byte) []byte {
				time.Sleep(time.Second)
				return req
			}
		})
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		if _, err := a.Call(ctx, "b", 1, []byte("first")); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("call: %v, want context.DeadlineExceeded", err)
		}
		time.Sleep(salvageTimeout)
		if got, err := a.Call(t.Context(), "b", 1, []byte("second")); string(got) != "second" {
			t.Errorf("got %q, %v, want the response to the second call", got, err)
		}
		port.mu.Lock()
		defer port.mu.Unlock()
		if port.dialed != 1 {
			t.Errorf("got %d dials, want 1", port.dialed)
		}
	})
}

// Concurrent callers dial no more than they need, and one at a time, whether
// the member is up or down.
func TestConcurrentCallersShareDials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHub()
		a, ap := member(t, h, "a", nil)
		var now, most atomic.Int64
		member(t, h, "b", func(c *Config) {
			c.Handle = func(ctx context.Context, _ Identity, _ byte, req []byte) []byte {
				k := now.Add(1)
				most.Store(max(most.Load(), k))
				time.Sleep(time.Second)
				now.Add(-1)
				return req
			}
		})
		var wg sync.WaitGroup
		call := func(id string, ok bool) {
			for i := range 100 {
				wg.Go(func() {
					want := fmt.Append(nil, i)
					got, err := a.Call(t.Context(), id, 1, want)
					if ok != (err == nil) || ok && !bytes.Equal(got, want) {
						t.Errorf("call %d of %s: %q, %v; want success: %t, with %q", i, id, got, err, ok, want)
					}
				})
			}
			wg.Wait()
		}
		start := time.Now()
		call("b", true)
		if d := ap.dials(); d > maxPoolConns || most.Load() != maxPoolConns {
			t.Errorf("%d dials, %d calls at once; want at most %d dials, and that many calls", d, most.Load(), maxPoolConns)
		}
		if took := time.Since(start); took > 8*time.Second {
			t.Errorf("took %v, want at most 8s", took)
		}
		before := ap.dials()
		h.isolate("nobody", true)
		start = time.Now()
		call("nobody", false)
		if d := ap.dials() - before; d != 1 {
			t.Errorf("%d dials of a silent member, want 1", d)
		}
		if took := time.Since(start); took != openTimeout {
			t.Errorf("took %v, want %v", took, openTimeout)
		}
	})
}

func TestIdleConnectionsArePruned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHub()
		a, ap := member(t, h, "a", nil)
		b, _ := member(t, h, "b", func(c *Config) {
			c.Handle = func(context.Context, Identity, byte, []byte) []byte { time.Sleep(time.Second); return nil }
		})
		inbound := func() int {
			synctest.Wait()
			b.mu.Lock()
			defer b.mu.Unlock()
			return b.inbound
		}
		var wg sync.WaitGroup
		for range 5 {
			wg.Go(func() { a.Call(t.Context(), "b", 1, nil) })
		}
		wg.Wait()
		if k := inbound(); k != 5 {
			t.Errorf("%d connections, want 5", k)
		}
		time.Sleep(2 * outboundIdle)
		if k := inbound(); k != 1 {
			t.Errorf("%d connections after a while, want 1", k)
		}
		time.Sleep(inboundIdle)
		if k := inbound(); k != 0 {
			t.Errorf("%d connections after a long while, want 0", k)
		}
		before := ap.dials()
		if _, err := a.Call(t.Context(), "b", 1, nil); err != nil || ap.dials() != before+1 {
			t.Errorf("call after that: %v with %d dials, want success with 1", err, ap.dials()-before)
		}
	})
}

func TestCloseEndsAllCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHub()
		a, _ := member(t, h, "a", nil)
		b, _ := member(t, h, "b", func(c *Config) {
			c.Handle = func(ctx context.Context, _ Identity, _ byte, _ []byte) []byte { <-ctx.Done(); return nil }
		})
		h.isolate("z", true)
		var wg sync.WaitGroup
		for i := range 40 {
			wg.Go(func() {
				if _, err := a.Call(t.Context(), []string{"b", "z"}[i%2], 1, nil); !errors.Is(err, ErrClosed) {
					t.Errorf("call: %v, want ErrClosed", err)
				}
			})
		}
		wg.Go(func() {
			if err := a.Raft().AppendEntries("b", "b", heartbeat("a"), new(raft.AppendEntriesResponse)); !errors.Is(err, ErrClosed) {
				t.Errorf("append: %v, want ErrClosed", err)
			}
		})
		synctest.Wait()
		start := time.Now()
		for range 3 {
			wg.Go(func() { a.Close() })
		}
		wg.Wait()
		b.Close()
		if took := time.Since(start); took != 0 {
			t.Errorf("took %v, want 0", took)
		}
		if _, err := a.Call(t.Context(), "b", 1, nil); !errors.Is(err, ErrClosed) {
			t.Errorf("call after Close: %v, want ErrClosed", err)
		}
	})
}

func TestConnLostReportsLastRaftConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHub()
		a, _ := member(t, h, "a", nil)
		var mu sync.Mutex
		var lost []string
		b, bp := member(t, h, "b", func(c *Config) {
			c.ConnLost = func(id string, incarnation uint64) {
				mu.Lock()
				defer mu.Unlock()
				lost = append(lost, fmt.Sprint(id, incarnation))
			}
		})
		check := func(when string, want ...string) {
			t.Helper()
			synctest.Wait()
			mu.Lock()
			defer mu.Unlock()
			if !slices.Equal(lost, want) {
				t.Errorf("%s: lost %v, want %v", when, lost, want)
			}
			lost = nil
		}
		go func() {
			for rpc := range b.Raft().Consumer() {
				if rpc.Command == nil {
					return
				}
				time.Sleep(time.Second)
				rpc.Respond(&raft.AppendEntriesResponse{}, nil)
			}
		}()
		beat := func(n *Net, times int) {
			var wg sync.WaitGroup
			for range times {
				wg.Go(func() {
					if err := n.Raft().AppendEntries("b", "b", heartbeat("a"), new(raft.AppendEntriesResponse)); err != nil {
						t.Errorf("heartbeat: %v", err)
					}
				})
			}
			wg.Wait()
		}
		beat(a, 2)
		mustCall(t, a, "b", "a to b: 7 x")
		a.Probe(t.Context(), "b")
		time.Sleep(3 * outboundIdle) // all but one raft connection are closed
		check("idle")
		a.Close()
		check("closed", "a1")

		a, _ = member(t, h, "a", announce(func(id *Identity) { id.Incarnation = 2 }))
		mustCall(t, a, "b", "a to b: 7 x")
		bp.reset() // no raft connection among them
		check("calls reset")
		beat(a, 1)
		bp.reset()
		check("reset from our side", "a2")

		beat(a, 1)
		go a.Raft().AppendEntries("b", "b", heartbeat("a"), new(raft.AppendEntriesResponse))
		time.Sleep(time.Millisecond)
		start := time.Now()
		a.Close()
		time.Sleep(watchAfter)
		check("closed while raft is at it", "a2")
		if time.Since(start) > 100*time.Millisecond {
			t.Error("it took over 100 ms, want it seen before the answer")
		}

		a, _ = member(t, h, "a", nil)
		beat(a, 1)
		time.Sleep(inboundIdle)
		check("idle, closed by us")
		beat(a, 1)
		b.Close()
		check("own Close")
		b.inbox.consumer <- raft.RPC{} // ends the goroutine above
	})
}

// Invalid bytes end the connection that they arrive on, and nothing else.
func TestBadBytesEndOnlyTheirConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHub()
		a, _ := member(t, h, "a", nil)
		var lost atomic.Int64
		b, _ := member(t, h, "b", func(c *Config) { c.ConnLost = func(string, uint64) { lost.Add(1) } })
		raftGot := make(chan any, 1000)
		stop := make(chan struct{})
		defer close(stop)
		go func() {
			for {
				select {
				case rpc := <-b.Raft().Consumer():
					raftGot <- rpc.Command
					rpc.Respond(nil, errors.New("no"))
				case <-stop:
					return
				}
			}
		}()
		mustCall(t, a, "b", "a to b: 7 x")

		hello := func(class byte) []byte {
			p := sized([]byte{magic, version, class}, func(b []byte) []byte {
				return appendIdentity(b, Identity{Cluster: "c", ID: "m", Addr: "m"})
			})
			return append(p, 0)
		}
		frame := func(size uint32, kind byte, body string) []byte {
			return append(append(binary.BigEndian.AppendUint32(nil, size), kind), body...)
		}
		rnd := mrand.New(mrand.NewPCG(1, 2))
		noise := func(k int) []byte {
			p := make([]byte, k)
			for i := range p {
				p[i] = byte(rnd.Uint32())
			}
			return p
		}
		cases := map[string][]byte{
			"nothing":                        {},
			"http":                           []byte("GET / HTTP/1.1\r\n\r\n"),
			"tls":                            {0x16, 3, 1, 2, 0, 1, 0},
			"version":                        {magic, 99, 1, 0, 0},
			"class":                          {magic, version, 9, 0, 0},
			"long identity":                  append([]byte{magic, version, 1, 0xff, 0xff}, noise(70000)...),
			"empty identity":                 {magic, version, 1, 0, 0},
			"truncated hello":                hello(classRaft)[:7],
			"huge frame":                     append(hello(classCalls), frame(1<<32-1, 1, "")...),
			"huge raft frame":                append(hello(classRaft), frame(1<<32-1, kindAppendEntries, "")...),
			"truncated large frame":          append(hello(classRaft), frame(maxRaftFrame, kindAppendEntries, strings.Repeat("x", 5000))...),
			"raft kind on calls":             append(hello(classCalls), frame(0, kindTimeoutNow, "")...),
			"call on raft":                   append(hello(classRaft), frame(0, 1, "")...),
			"empty append":                   append(hello(classRaft), frame(0, kindAppendEntries, "")...),
			"append truncated in its fields": append(hello(classRaft), frame(3, kindAppendEntries, "\x03\x01\x01")...),
			"huge snapshot config":           append(hello(classRaft), frame(9, kindInstallSnapshot, "\x03\x01\x01\x01\x01\xff\xff\xff\x7f")...),
		}
		for i := range 200 {
			cases[fmt.Sprint("noise ", i)] = noise(rnd.IntN(200))
			cases[fmt.Sprint("noise after hello ", i)] = append(hello(byte(1+i%2)), noise(rnd.IntN(200))...)
			k := rnd.IntN(60)
			cases[fmt.Sprint("noise in frame ", i)] = append(append(hello(classRaft), frame(uint32(k), byte(kindAppendEntries+i%5), "")...), noise(k)...)
		}
		port := h.listen("m")
		defer port.Close()
		for name, in := range cases {
			conn, err := port.Dial(t.Context(), "b")
			if err != nil {
				t.Fatal(err)
			}
			go io.Copy(io.Discard, conn)
			conn.SetWriteDeadline(time.Now().Add(time.Second))
			conn.Write(in)
			conn.Close()
			synctest.Wait()
			if got, err := a.Call(t.Context(), "b", 7, []byte("x")); err != nil || string(got) != "a to b: 7 x" {
				t.Fatalf("call after %s: %q, %v; want %q", name, got, err, "a to b: 7 x")
			}
		}
		b.mu.Lock()
		if b.inbound != 1 || b.opening != 0 || len(b.perPeer) != 1 || len(b.raftIn) != 0 {
			t.Errorf("left over: %d, %d, %v, %v; want 1, 0, one peer and no raft connection", b.inbound, b.opening, b.perPeer, b.raftIn)
		}
		b.mu.Unlock()
	})
}

// A peer that sends nothing, or sends very slowly, is disconnected.
func TestSlowHandshakeTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHub()
		member(t, h, "b", nil)
		port := h.listen("m")
		defer port.Close()
		conn, err := port.Dial(t.Context(), "b")
		if err != nil {
			t.Fatal(err)
		}
		start := time.Now()
		if _, err := conn.Read(make([]byte, 1)); err != io.EOF {
			t.Error(err)
		}
		if took := time.Since(start); took != openTimeout {
			t.Errorf("closed after %v, want %v", took, openTimeout)
		}
	})
}

func TestInboundConnectionsAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHub()
		a, _ := member(t, h, "a", nil)
		b, _ := member(t, h, "b", nil)
		var open []*connection
		for range maxInboundPerPeer {
			s, _, err := a.open(t.Context(), classRaft, "b", target{})
			if err != nil {
				t.Fatal(err)
			}
			open = append(open, s)
		}
		var refused *RefusedError
		if _, err := a.Probe(t.Context(), "b"); !errors.As(err, &refused) {
			t.Errorf("one too many: %v, want a refusal", err)
		}
		c, _ := member(t, h, "c", nil)
		mustCall(t, c, "b", "c to b: 7 x")
		for _, s := range open {
			a.drop(s)
		}
		synctest.Wait()
		mustCall(t, a, "b", "a to b: 7 x")

		port := h.listen("m")
		defer port.Close()
		var silent []net.Conn
		for range maxOpening + 10 {
			conn, err := port.Dial(t.Context(), "b")
			if err != nil {
				t.Fatal(err)
			}
			silent = append(silent, conn)
		}
		synctest.Wait()
		b.mu.Lock()
		if b.opening != maxOpening {
			t.Errorf("%d handshakes at once, want %d", b.opening, maxOpening)
		}
		b.mu.Unlock()
		mustCall(t, a, "b", "a to b: 7 x") // on its connection
		for _, conn := range silent {
			conn.Close()
		}
		synctest.Wait()
		if _, err := a.Probe(t.Context(), "b"); err != nil {
			t.Error(err)
		}
	})
}

// The number of inbound connections is bounded, however many members there are.
// Surplus connections are closed at once and leave nothing behind. The others keep
// working.
func TestTotalInboundConnectionsAreBounded(t *testing.T) {
	testsize.SkipByDefault(t, "it opens many connections")
	synctest.Test(t, func(t *testing.T) {
		h := newHub()
		b, _ := member(t, h, "b", nil)
		var first *Net
		for i := range maxInbound / maxInboundPerPeer {
			n, _ := member(t, h, fmt.Sprint("n", i), nil)
			if i == 0 {
				first = n
				mustCall(t, first, "b", "n0 to b: 7 x")
			}
			for j := range maxInboundPerPeer {
				if i+j == 0 {
					continue // that of the call
				}
				if _, _, err := n.open(t.Context(), classRaft, "b", target{}); err != nil {
					t.Fatal(err)
				}
			}
		}
		port := h.listen("m")
		defer port.Close()
		began := time.Now()
		for range 2 * maxInbound {
			conn, err := port.Dial(t.Context(), "b")
			if err != nil {
				t.Fatal(err)
			}
			if _, err := conn.Read(make([]byte, 1)); err == nil {
				t.Fatal("a surplus connection got a response")
			}
			conn.Close()
		}
		b.mu.Lock()
		if b.inbound != maxInbound || len(b.connections) != maxInbound || time.Since(began) != 0 {
			t.Errorf("%d of %d connections after %v, want %d of each at once", b.inbound, len(b.connections), time.Since(began), maxInbound)
		}
		b.mu.Unlock()
		mustCall(t, first, "b", "n0 to b: 7 x")
	})
}

func TestPeerFailuresAreLoggedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var buf bytes.Buffer
		c := peerLog{log: slog.New(slog.NewTextHandler(&buf, nil)), entries: make(map[logKey]*peerLogEntry)}
		lines := func() int { k := strings.Count(buf.String(), "\n"); buf.Reset(); return k }
		b := logKey{id: "b"}
		for range 600 { // only one is logged
			c.failed(slog.LevelWarn, b, "cannot reach peer", io.EOF)
			time.Sleep(time.Second)
		}
		if k := lines(); k != 1 {
			t.Errorf("%d lines of the same failure, want 1", k)
		}
		c.recovered(b)
		c.recovered(b)
		if k := lines(); k != 1 {
			t.Errorf("%d lines of a recovery, want 1", k)
		}
		for range 100 { // it flaps
			c.failed(slog.LevelWarn, b, "cannot reach peer", io.EOF)
			c.recovered(b)
		}
		if k := lines(); k > 2 {
			t.Errorf("%d lines of flapping, want at most 2", k)
		}
		for i := range 10 * maxLogEntries {
			c.failed(slog.LevelWarn, logKey{id: fmt.Sprint(i)}, "x", io.EOF)
		}
		if k := len(c.entries); k > maxLogEntries {
			t.Errorf("remembers %d names, want at most %d", k, maxLogEntries)
		}
	})
}

// A run without faults logs nothing.
func TestHealthyNetLogsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var buf bytes.Buffer
		log := func(c *Config) {
			c.Logger = slog.New(slog.NewTextHandler(&buf, &slog.HandlerOptions{Level: slog.LevelWarn}))
		}
		h := newHub()
		a, _ := member(t, h, "a", log)
		a.Call(t.Context(), "b", 7, nil) // not there yet
		b, _ := member(t, h, "b", log)
		mustCall(t, a, "b", "a to b: 7 x")
		mustCall(t, b, "a", "b to a: 7 x")
		time.Sleep(time.Hour)
		b.Close()
		a.Close()
		if buf.Len() > 0 {
			t.Errorf("the log: got %v, want nothing", buf.String())
		}
	})
}

// A transport that sometimes fails to accept is asked again.
func TestFailedAcceptIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHub()
		a, _ := member(t, h, "a", nil)
		member(t, h, "b", func(c *Config) { c.Transport = &flakyAccept{Transport: c.Transport, fail: 5} })
		mustCall(t, a, "b", "a to b: 7 x")
	})
}

// flakyAccept fails to accept a few times.
type flakyAccept struct {
	Transport
	fail int
}

func (m *flakyAccept) Accept() (net.Conn, error) {
	if m.fail > 0 {
		m.fail--
		return nil, errors.New("too many open files")
	}
	return m.Transport.Accept()
}

func header(id string) raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(id), Addr: []byte(id)}
}

func heartbeat(id string) *raft.AppendEntriesRequest {
	return &raft.AppendEntriesRequest{RPCHeader: header(id), Term: 1}
}

func vote(id string) *raft.RequestVoteRequest {
	return &raft.RequestVoteRequest{RPCHeader: header(id), Term: 2}
}

// If raft is voting for another candidate, TimeoutNow checks its condition
// after that vote.
func TestTimeoutNowChecksAfterPendingVote(t *testing.T) {
	for _, voted := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			n := New(Config{Local: func() Identity { return Identity{ID: "a"} }})
			term := atomic.Uint64{}
			term.Store(1)
			go n.inbox.deliver(t.Context(), raftRequest{}, &raft.RequestVoteRequest{Term: 2})
			vote := <-n.Raft().Consumer()
			result := make(chan error, 1)
			go func() { result <- n.TimeoutNow(t.Context(), func() bool { return term.Load() == 1 }) }()
			synctest.Wait()
			if voted {
				term.Store(2)
			}
			vote.Respond(&raft.RequestVoteResponse{Granted: voted}, nil)
			synctest.Wait()
			select {
			case rpc := <-n.Raft().Consumer():
				rpc.Respond(&raft.TimeoutNowResponse{}, nil)
				if voted {
					t.Errorf("raft has voted for another candidate, and still gets %T", rpc.Command)
				}
			default:
				if !voted {
					t.Error("raft is not told to campaign")
				}
			}
			if err := <-result; (err != nil) != voted {
				t.Errorf("voted %t: %v, want an error exactly if it voted", voted, err)
			}
			if err := n.Close(); err != nil {
				t.Error(err)
			}
		})
	}
}
