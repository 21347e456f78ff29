// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"net/netip"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/internal/zkproto"
	"github.com/zk/zk/zktest"
)

var idleConnections = flag.Int("idle-connections", 400, "how many idle connections TestIdleConnectionsAreCheap opens")

// costsNoMore fails if a refused request takes much more memory or time than an
// accepted one. The cheapest try counts. Load on the machine can only make a
// try slower, so it tries again while the cheapest is too costly.
func costsNoMore(t *testing.T, refused, accepted func()) {
	t.Helper()
	var bytes [2]uint64
	var took [2]time.Duration
	tooCostly := func() bool { return bytes[0] > 4*bytes[1]+1<<16 || took[0] > 4*took[1] }
	for round := 0; round < 5 || round < 100 && tooCostly(); round++ {
		for i, call := range [...]func(){refused, accepted} {
			began := time.Now()
			n := allocated(call)
			if lasted := time.Since(began); round == 0 {
				bytes[i], took[i] = n, lasted
			} else {
				bytes[i], took[i] = min(bytes[i], n), min(took[i], lasted)
			}
		}
	}
	if tooCostly() {
		t.Errorf("refused for %d bytes and %v, accepted for %d and %v; want the refusal to cost no more", bytes[0], took[0], bytes[1], took[1])
	}
}

// Connections beyond a limit are closed without a reply. When one ends, another
// is accepted (WP-70).
func TestConnectionsBeyondLimitAreClosed(t *testing.T) {
	m := member(t, zk.Config{})
	for name, c := range map[string]struct {
		limits Limits
		most   int
	}{"per address": {Limits{}, 60}, "in total": {Limits{Connections: 3, PerAddress: -1}, 3}} {
		t.Run(name, func(t *testing.T) {
			s := &Server{Member: m, Limits: c.limits}
			addr := serve(t, s)
			list := make([]*rawClient, c.most)
			for i := range list {
				list[i] = open(t, addr)
			}
			refused := int64(0)
			surplus := func() {
				c := dial(t, addr)
				c.nc.Write(make([]byte, 8))
				c.wantClosed()
				refused++
				if s.Stats().Rejected != refused {
					t.Errorf("%d rejected, of %d; want all", s.Stats().Rejected, refused)
				}
			}
			for range 2 * c.most {
				surplus()
			}
			list[0].want(0, zkproto.OpPing, nil)
			costsNoMore(t, surplus, func() {
				list[1].nc.Close()
				eventually(t, "one connection is closed", func() bool { return s.Stats().Connections == c.most-1 })
				list[1] = open(t, addr)
			})
		})
	}
}

// A client that does not read its events is disconnected when 4 MiB are queued,
// plus what the network holds. Its session stays alive, and other clients get
// their events (WT-26, WP-75).
func TestSlowReaderIsDisconnected(t *testing.T) {
	bubble(t, 1, zktest.Config{}, nil, func(t *testing.T, e *ensemble) {
		s := e.servers[0]
		slow, fast, c := e.open(0), e.open(0), e.open(0)
		slow.want(0, zkproto.OpAddWatch, pathVersion("/", 1))
		fast.want(0, zkproto.OpAddWatch, pathVersion("/", 1))
		const size, network = 10_000, 1 << 20
		path := "/" + strings.Repeat("x", size-1)
		c.do("+" + path)
		events := 1
		for ; s.Stats().SlowReaders == 0 && events < 1000; events++ {
			c.do("=" + path)
			fast.want(0, zkproto.OpPing, nil)
			synctest.Wait()
		}
		if waited := events * size; waited < 4<<20 || waited > 4<<20+network+10*size {
			t.Errorf("closed after %d bytes, want %d to %d", waited, 4<<20, 4<<20+network+10*size)
		}
		if len(fast.events) != events {
			t.Errorf("%d events of %d, want all", len(fast.events), events)
		}
		if st := s.Stats(); st.SlowReaders != 1 || st.RuleBreakers != 1 || st.Connections != 2 {
			t.Errorf("got %+v, want 1 slow reader, 1 rule breaker and 2 connections", st)
		}
		e.attach(0, slow, 0)
	})
}

// The server stops reading from a client that does not read its replies, so
// memory is bounded. The client gets all of them later (WP-71).
func TestUnreadRepliesStopReading(t *testing.T) {
	for name, limits := range map[string]Limits{
		"per connection": {Requests: 10, Queued: 64 << 10}, "per server": {InFlight: 10, Queued: 64 << 10},
	} {
		t.Run(name, func(t *testing.T) { backpressure(t, limits) })
	}
}

func backpressure(t *testing.T, limits Limits) {
	m := member(t, zk.Config{})
	s := &Server{Member: m, Limits: limits}
	addr := serve(t, s)
	c := open(t, addr)
	data := strings.Repeat("d", 100_000)
	c.want(0, zkproto.OpCreate, createBody("/big", data, 0))
	const n = 400 // answers of 40 MB
	sent := make(chan error, 1)
	go func() {
		for i := range int32(n) {
			b := append(zkproto.RequestHeader{Xid: i, Op: zkproto.OpGetData}.Append(nil), pathWatch("/big", false)...)
			if _, err := c.nc.Write(append(zkproto.AppendInt(nil, int32(len(b))), b...)); err != nil {
				sent <- err
				return
			}
		}
		sent <- nil
	}()
	taken := allocated(func() {
		eventually(t, "the server stops reading", func() bool { return s.Stats().Outstanding >= 9 })
		o := open(t, addr)
		for range 100 {
			o.want(0, zkproto.OpPing, nil)
			if n := s.Stats().Outstanding; n > 11 {
				t.Fatalf("%d requests wait, want at most 11", n)
			}
		}
	})
	if taken > n*100_000/2 { // the network holds some answers, the rest are not built yet
		t.Errorf("%d bytes were allocated for unread replies, want at most %d", taken, n*100_000/2)
	}
	for i := range int32(n) {
		if p := c.reply(); p.Xid != i || p.Code != 0 || len(p.Buffer()) != len(data) {
			t.Fatalf("answer %d: xid %d, code %d; want that xid and code 0", i, p.Xid, p.Code)
		}
	}
	must(t, <-sent)
	if n := s.Stats().Outstanding; n != 0 {
		t.Errorf("%d requests are still outstanding, want 0", n)
	}
}

// A request that would exceed a connection's watch limit is refused and sets no
// watch. Reads without a watch, and other connections, still work (WT-46).
func TestClientWatchesAreBounded(t *testing.T) {
	m := member(t, zk.Config{})
	addr := serve(t, &Server{Member: m, Limits: Limits{Watches: 5}, ErrorCodes: ExactCodes})
	c, o := open(t, addr), open(t, addr)
	for i := range 5 {
		c.want(zk.ErrNoNode, zkproto.OpExists, pathWatch(fmt.Sprint("/", i), true))
	}
	for range 100 {
		c.want(zk.ErrThrottled, zkproto.OpExists, pathWatch("/5", true))
		c.want(zk.ErrThrottled, zkproto.OpGetData, pathWatch("/", true))
		c.want(zk.ErrThrottled, zkproto.OpGetChildren, pathWatch("/", true))
		c.want(zk.ErrThrottled, zkproto.OpAddWatch, pathVersion("/", 1))
		c.want(zk.ErrThrottled, zkproto.OpSetWatches, watchesBody(0, []string{"/"}, []string{"/6"}, nil))
	}
	if n := m.Stats().Watches; n != 5 {
		t.Errorf("%d watches, want 5", n)
	}
	c.want(0, zkproto.OpGetData, pathWatch("/", false))
	o.want(zk.ErrNoNode, zkproto.OpExists, pathWatch("/5", true))
	o.do("+/0", "+/5")
	c.want(0, zkproto.OpExists, pathWatch("/5", true)) // an event has made room

	// Many at once. A repeated path counts each time, although it sets one watch.
	c = open(t, serve(t, &Server{Member: m, Limits: Limits{Watches: 25_000}, ErrorCodes: ExactCodes}))
	const made, named = 8000, 17_000
	paths := slices.Repeat([]string{"/x"}, made)
	for i := range made - 1 {
		paths[i] = fmt.Sprintf("/%05d", i)
	}
	c.want(0, zkproto.OpSetWatches, watchesBody(0, nil, paths, nil))
	before, most := m.Stats().Watches, slices.Repeat([]string{"/x"}, named)
	within, beyond := watchesBody(0, nil, most, nil), watchesBody(0, nil, append(most, "/y"), nil)
	costsNoMore(t, func() {
		c.want(zk.ErrThrottled, zkproto.OpSetWatches, beyond)
	}, func() { c.want(0, zkproto.OpSetWatches, within) })
	if n := m.Stats().Watches; n != before {
		t.Errorf("%d watches, before %d; want no change", n, before)
	}
	o.want(zk.ErrNoNode, zkproto.OpExists, pathWatch("/z", true))
}

// Like ZooKeeper, the server accepts watches on invalid paths, which never
// fire, and a multi with as many operations as fit its frame (WT-5, DM-62).
func TestInvalidWatchPathsAndLongMultisAreAccepted(t *testing.T) {
	test := func(t *testing.T, c *rawClient) {
		const dataWatch, anyWatch = 2, 3
		invalid := []string{
			"/a/", "a", "//", "/a//b", "/a/.", "/a/..", "/a\x01", strings.Repeat("/x", 1000),
			"/" + strings.Repeat("x", 20_000),
		}
		for _, p := range invalid {
			c.want(zk.ErrNoNode, zkproto.OpGetData, pathWatch(p, true))
			c.want(zk.ErrNoNode, zkproto.OpGetChildren, pathWatch(p, true))
			c.want(zk.ErrNoWatch, zkproto.OpRemoveWatches, pathVersion(p, anyWatch))
			c.want(zk.ErrNoNode, zkproto.OpExists, pathWatch(p, true))
			c.want(zk.ErrNoWatch, zkproto.OpRemoveWatches, pathVersion(p+"/", anyWatch))
			c.want(0, zkproto.OpRemoveWatches, pathVersion(p, dataWatch))
			c.want(0, zkproto.OpSetWatches, watchesBody(0, nil, []string{p}, nil))
			c.want(0, zkproto.OpRemoveWatches, pathVersion(p, dataWatch))
			c.want(0, zkproto.OpAddWatch, pathVersion(p, 0))
			c.want(0, zkproto.OpRemoveWatches, pathVersion(p, anyWatch))
			c.want(0, zkproto.OpAddWatch, pathVersion(p, 1))
		}
		c.want(0, zkproto.OpAddWatch, pathVersion("", 1))
		c.do("+/a", "+/a/b")
		if got := c.takeEvents(); got != "" {
			t.Errorf("events %q, want none", got)
		}

		creates := multiOf(10_000, zkproto.OpCreate, func(i int) []byte {
			return createBody(fmt.Sprint("/a/b/", i), "", 0)
		})
		c.want(0, zkproto.OpMulti, creates)
		if p := c.want(0, zkproto.OpCountChildren, path("/a/b")); p.Int() != 10_000 {
			t.Errorf("not all are created: %x", p.raw)
		}
		const check = 9 + 4 + len("/") + 4
		most := (zkproto.MaxFrame - 8 - 9) / check
		p := c.want(0, zkproto.OpMulti,
			multiOf(most, zkproto.OpCheck, func(int) []byte { return pathVersion("/", -1) }))
		if want := zkproto.MultiEnd.Append(bytes.Repeat(zkproto.MultiHeader{Op: zkproto.OpCheck}.Append(nil),
			most)); !bytes.Equal(p.Rest(), want) {
			t.Errorf("%d checks: an answer of %d bytes, want %d", most, len(p.Rest()), len(want))
		}
	}
	t.Run("zk", func(t *testing.T) { test(t, open(t, ourServer(t))) })
	t.Run("ZooKeeper", func(t *testing.T) { test(t, open(t, realZooKeeper(t))) })
}

// multiOf is the body of a multi of n operations.
func multiOf(n int, op zkproto.Opcode, step func(i int) []byte) (b []byte) {
	for i := range n {
		b = append(zkproto.MultiHeader{Op: op, Code: -1}.Append(b), step(i)...)
	}
	return zkproto.MultiEnd.Append(b)
}

// heapInUse is how many bytes are reachable.
func heapInUse() int64 {
	var st runtime.MemStats
	runtime.GC()
	runtime.GC() // empties the pools
	runtime.ReadMemStats(&st)
	return int64(st.HeapAlloc)
}

// A watch on an invalid path counts towards the limit, and the server does not
// keep the path (WT-5, WT-46).
func TestWatchesOnInvalidPathsAreBounded(t *testing.T) {
	const size = 1_000_000
	n := testsize.Pick(16, 32)
	m := member(t, zk.Config{})
	c := open(t, serve(t, &Server{Member: m, Limits: Limits{Watches: n}, ErrorCodes: ExactCodes}))
	before := heapInUse()
	for i := range n {
		c.want(zk.ErrNoNode, zkproto.OpExists, pathWatch(fmt.Sprint("/", strings.Repeat("x", size), i), true))
	}
	c.want(zk.ErrThrottled, zkproto.OpExists, pathWatch("a", true))
	if grown := heapInUse() - before; grown > int64(n)*size/4 {
		t.Errorf("%d watches take %d bytes, want at most %d", n, grown, int64(n)*size/4)
	}
	c.want(0, zkproto.OpCloseSession, nil)
	eventually(t, "the watches are gone", func() bool { return m.Stats().Watches == 0 })
}

// A multi can take far more memory than its frame, because of its operations
// and because the scheme auth expands. Both are bounded (DM-62, WP-71).
func TestLongMultiIsBounded(t *testing.T) {
	m := member(t, zk.Config{})
	s := &Server{Member: m, Limits: Limits{Queued: 1 << 20}}
	c := open(t, serve(t, s))
	c.want(0, zkproto.OpAuth, zkproto.AppendBuffer(zkproto.AppendString(zkproto.AppendInt(nil, 0), "digest"),
		[]byte(strings.Repeat("u", 60_000)+":word")))
	before := m.Applied()
	c.want(zk.ErrBadArguments, zkproto.OpMulti, multiOf(2000, zkproto.OpCreate, func(i int) []byte {
		q := zkproto.CreateRequest{Path: fmt.Sprint("/", i), ACL: []zk.ACL{{Perm: zk.Perm(i), Scheme: "auth"}}}
		return q.Append(nil, zkproto.OpCreate)
	}))
	if m.Applied() != before {
		t.Error("the refusal took a zxid")
	}

	// Nothing answers this connection's requests, so they stay in its queue.
	stuck := newConn(s, c.nc, netip.Addr{}, portPlain)
	defer stuck.cancel(nil)
	defer stuck.abandon()
	frame := append(zkproto.RequestHeader{Xid: 1, Op: zkproto.OpMulti}.Append(nil),
		multiOf(3000, zkproto.OpCheck, func(int) []byte { return pathVersion("/", -1) })...)
	for i, r := range []request{{kind: kindRead}, decodeRequest(frame), decodeRequest(frame)} {
		if queued, err := stuck.tryPush(&r); err != nil || queued != (i < 2) {
			t.Errorf("request %d, of %d bytes: queued %t, %v; want queued: %t", i, r.size, queued, err, i < 2)
		}
	}
}

// A reply that would be too long for clients is refused before it is built
// (DM-66).
func TestMultiReadIsBounded(t *testing.T) {
	m := member(t, zk.Config{})
	_, c := newTestClient(t, ClientConfig{Servers: []string{serve(t, &Server{Member: m})}, MaxReply: 65 << 20})
	ctx := t.Context() // without a deadline, because it transfers a lot
	_, err := c.Create(ctx, "/v", make([]byte, 1_000_000), zk.Persistent)
	must(t, err)
	reads := slices.Repeat([]zk.ReadRequest{{Path: "/v"}}, 20_000)
	if testsize.Long() { // it transfers 67 MB
		results, err := c.MultiRead(ctx, reads[:67]...)
		must(t, err)
		if len(results) != 67 || len(results[66].Data) != 1_000_000 {
			t.Errorf("%d results; want 67, the last of 1000000 bytes", len(results))
		}
	}
	refused := func(n int) {
		if _, err := c.MultiRead(ctx, reads[:n]...); !errors.Is(err, zk.ErrBadArguments) {
			t.Errorf("%d: got %v, want ErrBadArguments", n, err)
		}
	}
	refused(68)
	refused(len(reads))
	costsNoMore(t, func() { refused(5000) }, func() {
		_, err := c.MultiRead(ctx, reads[:2]...)
		must(t, err)
	})
}

// WP-2
func TestFrameLimitFollowsMaxValueSize(t *testing.T) {
	const size = 2 << 20
	addr := serve(t, &Server{Member: member(t, zk.Config{MaxValueSize: size})})
	c, err := Dial(t.Context(), ClientConfig{Servers: []string{addr}, MaxFrame: 2 * size})
	must(t, err)
	defer c.Close()
	_, err = c.Do(t.Context(), OpCreate("/a", make([]byte, size), zk.Persistent))
	must(t, err)
	for more, want := range map[int]string{1: "Config.MaxValueSize", 64 << 10: "2162710 bytes may be too large"} {
		if _, err := c.Set(t.Context(), "/a", make([]byte, size+more), zk.AnyVersion); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestNegativeLimitsMeanNoLimit(t *testing.T) {
	m := member(t, zk.Config{})
	s := &Server{Member: m, Limits: Limits{
		Frame: -1, PerAddress: -1, Connections: -1, Requests: -1, InFlight: -1, Queued: -1, Handshake: -1,
		Handshakes: -1, Watches: -1,
	}}
	addr := serve(t, s)
	for range 70 {
		c := open(t, addr)
		c.want(zk.ErrNoNode, zkproto.OpExists, pathWatch("/x", true))
	}
	open(t, addr).want(zk.ErrNoNode, zkproto.OpExists, pathWatch("/"+strings.Repeat("x", 2*zkproto.MaxFrame), false))
}

// Idle connections and a slow reader take little memory, and do not slow others:
//
//	go test ./wire -run IdleConnections -v -idle-connections 5000
func TestIdleConnectionsAreCheap(t *testing.T) {
	m := member(t, zk.Config{})
	s := &Server{Member: m, Limits: Limits{PerAddress: -1}}
	addr := serve(t, s)
	patient := func() *rawClient {
		c := dial(t, addr)
		if !c.connect(zkproto.ConnectRequest{Timeout: 120_000, HasReadOnly: true}) {
			t.Fatal("the connection was closed during the handshake")
		}
		return c
	}
	c := patient()
	c.do("+/x")
	// latency returns the best medians of several tries. The machine may be
	// busy, so it retries while one is above its bound.
	latency := func(mostRead, mostWrite time.Duration) (read, write time.Duration) {
		read, write = time.Hour, time.Hour
		for try := 0; try < 5 || try < 100 && (read > mostRead || write > mostWrite); try++ {
			var reads, writes []time.Duration
			for range testsize.Pick(40, 200) {
				began := time.Now()
				c.want(0, zkproto.OpSetData, setBody("/x", "", -1))
				wrote := time.Now()
				c.want(0, zkproto.OpGetData, pathWatch("/x", false))
				reads, writes = append(reads, time.Since(wrote)), append(writes, wrote.Sub(began))
			}
			slices.Sort(reads)
			slices.Sort(writes)
			read, write = min(read, reads[len(reads)/2]), min(write, writes[len(writes)/2])
		}
		return read, write
	}
	memory := func() uint64 {
		var st runtime.MemStats
		runtime.GC()
		runtime.GC()
		runtime.ReadMemStats(&st)
		return st.HeapInuse + st.StackInuse
	}
	latency(time.Hour, time.Hour) // warm up
	read, write := latency(time.Hour, time.Hour)
	before := memory()
	n := *idleConnections
	idle := make([]*rawClient, n)
	for i := range idle {
		idle[i] = patient()
		idle[i].want(0, zkproto.OpSetData, setBody("/x", "", -1)) // each has been used
		idle[i].want(0, zkproto.OpGetData, pathWatch("/x", false))
	}
	each := int64(memory()-before) / int64(n) // negative if earlier tests still free memory
	slow := patient()
	slow.want(0, zkproto.OpCreate, createBody("/big", strings.Repeat("d", 100_000), 0))
	for i := range int32(500) { // it never reads the replies
		slow.send(append(zkproto.RequestHeader{Xid: i, Op: zkproto.OpGetData}.Append(nil), pathWatch("/big", false)...))
	}
	eventually(t, "the server stops reading from the slow client", func() bool { return s.Stats().Outstanding > 0 })
	crowdedRead, crowdedWrite := latency(3*read, 3*write) // the ratio is about 1, and noise stays below 3
	if n := s.Stats().Outstanding; n == 0 {
		t.Error("the slow client has no outstanding requests")
	}
	for _, c := range append(idle, slow) {
		c.nc.Close()
	}
	eventually(t, "all connections are closed", func() bool { return s.Stats().Connections == 1 })
	if each > 40<<10 {
		t.Errorf("%d bytes for an idle connection, want at most %d", each, 40<<10)
	}
	readAfter, writeAfter := latency(time.Hour, time.Hour)
	read, write = max(read, readAfter), max(write, writeAfter) // the machine may have become busier
	ratioRead, ratioWrite := float64(crowdedRead)/float64(read), float64(crowdedWrite)/float64(write)
	t.Logf("%d idle connections: %d bytes each, both ends and sessions included; with them and a client that does not "+
		"read, a read took %v instead of %v (%.2f times), a write %v instead of %v (%.2f times)",
		n, each, crowdedRead, read, ratioRead, crowdedWrite, write, ratioWrite)
	if ratioRead > 3 || ratioWrite > 3 {
		t.Errorf("a read took %.2f times, a write %.2f times what it took alone; want at most 3", ratioRead, ratioWrite)
	}
}

// A connection that sends no complete request for 10 s is closed. One that
// takes 9 s is served (WP-17).
func TestSlowHandshakeTimesOut(t *testing.T) {
	bubble(t, 1, zktest.Config{}, nil, func(t *testing.T, e *ensemble) {
		c, began := e.open(0), time.Now()
		var mute []*rawClient
		for _, b := range [][]byte{nil, {0}, {0, 0, 0, 45, 0, 0}} {
			d := e.dial(0)
			d.write(b)
			mute = append(mute, d)
		}
		late := e.dial(0)
		time.Sleep(5 * time.Second)
		c.want(0, zkproto.OpPing, nil)
		time.Sleep(4 * time.Second)
		if !late.connect(zkproto.ConnectRequest{Timeout: 10_000, HasReadOnly: true}) {
			t.Error("the connection was closed after 9 s, want it open")
		}
		for _, d := range mute {
			d.wantClosed()
		}
		if took := time.Since(began); took != 10*time.Second {
			t.Errorf("closed after %v, want 10s", took)
		}
		time.Sleep(4 * time.Second)
		c.want(0, zkproto.OpPing, nil) // an established connection stays open
		eventually(t, "counted", func() bool {
			st := e.servers[0].Stats()
			return st.RuleBreakers == 3 && st.Silent == 3
		})
	})
}
