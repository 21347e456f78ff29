// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"bytes"
	"context"
	"fmt"
	"iter"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/admin"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/wire"
	"github.com/zk/zk/zktest"
)

// A limit bounds the size of one request.
type limit struct {
	name            string
	most, more, far int // what is accepted, what is refused, and what is far above
	want            zk.Code
	takes           zk.Zxid // of a refusal: 1 where the replicated state decides
	ready           func(n int) func() error
}

// For every limit on a single request (docs/limits.md), the maximum works. One
// more, and far more, is refused with a short typed error that names the limit.
// The refusal takes no more memory and time than an accepted request, and
// changes nothing: the next write has the next zxid.
func TestRequestsOverALimitAreRefusedCheaply(t *testing.T) {
	testsize.SkipByDefault(t, "it builds very large requests")
	ctx, m, s := rig.Single(t, zk.Config{})
	rig.DoAll(t, ctx, s, rig.OpCreate("/v"), rig.OpCreate("/acl"))
	txn := func(ops ...zk.Op) func() error {
		return func() error { return second(s.Txn(ctx, ops...)) }
	}
	setACL := func(list ...zk.ACL) func() error {
		list = append(list, rig.World(zk.PermAll))
		return func() error { return second(s.SetACL(ctx, "/acl", list, zk.AnyVersion)) }
	}
	open := func(cfg zk.SessionConfig) func() error {
		return func() error { return second(m.NewSession(ctx, cfg)) }
	}
	made := 0
	name := func() string { made++; return fmt.Sprintf("/%06d", made) }
	checkLimits(t, ctx, m, []limit{
		{"bytes of a path", 16 << 10, 16<<10 + 1, 1 << 20, zk.ErrBadArguments, 0, func(n int) func() error {
			return txn(rig.OpCreate(name() + strings.Repeat("x", n-7)))
		}},
		{"levels of a path", 512, 513, 8000, zk.ErrBadArguments, 0, func(n int) func() error {
			return txn(zk.OpCreate(name()+strings.Repeat("/x", n-1), nil, zk.Parents))
		}},
		{"bytes of a value", 1 << 20, 1<<20 + 1, 64 << 20, zk.ErrTooLarge, 0, func(n int) func() error {
			return txn(zk.OpSet("/v", make([]byte, n), zk.AnyVersion))
		}},
		{"bytes of a transaction", 1<<20 + 64<<10, 1<<20 + 65<<10, 1000 << 20, zk.ErrTooLarge, 0, func(n int) func() error {
			part := make([]byte, min(n/2-50, 1<<20)) // and 50 bytes for the rest of a step
			return txn(slices.Repeat([]zk.Op{zk.OpSet("/v", part, zk.AnyVersion)}, n/len(part))...)
		}},
		{"lists of a transaction", 1<<20 + 64<<10, 1<<20 + 128<<10, 60 << 20, zk.ErrTooLarge, 0, func(n int) func() error {
			list := []zk.ACL{{Perm: zk.PermAll, Scheme: "sasl", ID: strings.Repeat("x", 60<<10)}, rig.World(zk.PermAll)}
			return txn(slices.Repeat([]zk.Op{zk.OpSetACL("/acl", list, zk.AnyVersion)}, n/(60<<10))...)
		}},
		{"steps", 1024, 1025, 100_000, zk.ErrTooLarge, 0, func(n int) func() error {
			return txn(slices.Repeat([]zk.Op{zk.OpCheck("/", zk.AnyVersion)}, n)...)
		}},
		{"bytes of a listener's steps", 1<<20 + 64<<10, 1<<20 + 65<<10, 4 << 20, zk.ErrTooLarge, 0, func(n int) func() error {
			const step = 107 // bytes, with its value
			ops := slices.Repeat([]zk.Op{zk.OpSet("/v", make([]byte, 100), zk.AnyVersion)}, n/step-1)
			return func() error { return (<-s.Listener().Go(ctx, nil, ops...).Done).Error }
		}},
		{"parents made on the way", 20_000, 20_001, 200_000, zk.ErrTooLarge, 1, func(n int) func() error {
			var ops []zk.Op
			for ; n > 0; n -= min(n, 200) {
				ops = append(ops, zk.OpCreate(name()+strings.Repeat("/x", min(n, 200)), nil, zk.Parents))
			}
			return txn(ops...)
		}},
		{"entries of a list", 1024, 1025, 25_000, zk.ErrTooLarge, 0, func(n int) func() error {
			list := make([]zk.ACL, n-1)
			for i := range list {
				list[i] = zk.ACL{Perm: zk.PermRead, Scheme: "sasl", ID: fmt.Sprint("user-", i)}
			}
			return setACL(list...)
		}},
		{"bytes of a list", 64 << 10, 64<<10 + 1, 900_000, zk.ErrTooLarge, 0, func(n int) func() error {
			return setACL(zk.ACL{Perm: zk.PermRead, Scheme: "sasl", ID: strings.Repeat("x", n-len("sasl"+"world"+"anyone"))})
		}},
		{"identities", 256, 257, 2560, zk.ErrTooLarge, 0, func(n int) func() error { return open(zk.SessionConfig{Auth: users(n)}) }},
		{"bytes of identities", 64 << 10, 64<<10 + 1, 640 << 10, zk.ErrTooLarge, 0, func(n int) func() error {
			return open(zk.SessionConfig{Auth: []zk.Auth{rig.Auth("sasl", strings.Repeat("x", n-len("sasl")))}})
		}},
		{"name of a session", 256, 257, 1 << 20, zk.ErrBadArguments, 0, func(n int) func() error {
			return open(zk.SessionConfig{Name: strings.Repeat("x", n)})
		}},
	})

	ctx, m, _ = rig.Single(t, zk.Config{MaxTxnOps: 1 << 16})
	checkLimits(t, ctx, m, []limit{
		{"ephemerals", 10_000, 10_001, 50_000, zk.ErrThrottled, 1, func(n int) func() error {
			owner, ops := rig.Session(t, ctx, m), slices.Repeat([]zk.Op{zk.OpCreate("/e-", nil, zk.Ephemeral|zk.Sequential)}, n)
			return func() error { return second(owner.Txn(ctx, ops...)) }
		}},
		{"watches", 1_000_000, 1_000_001, 3_000_000, zk.ErrThrottled, 0, func(n int) func() error {
			watcher, set := rig.Connect(t, ctx, m, zk.SessionConfig{}), zk.WatchSet{Exist: slices.Repeat([]string{"/missing"}, n)}
			return func() error { return watcher.Listener.SetWatches(0, set) }
		}},
	})
}

// checkLimits tries each limit, and compares the minimum cost of several tries.
// Other programs can only make a try more expensive, so it tries again while
// the minimum is too high.
func checkLimits(t *testing.T, ctx context.Context, m *zk.Member, limits []limit) {
	other := rig.Session(t, ctx, m)
	there := func() string {
		znodes, _, err := other.Listener().Descendants(ctx, "/")
		must(t, err)
		sessions, err := m.Sessions(ctx)
		must(t, err)
		return fmt.Sprintf("%d znodes, %d sessions, %d watches", znodes, len(sessions), m.Stats().Watches)
	}
	for _, limit := range limits {
		t.Run(limit.name, func(t *testing.T) {
			accepted, refused := cost{}, [2]cost{}
			beyond := [...]int{limit.more, limit.far}
			tries := [...]func() error{limit.ready(limit.more), limit.ready(limit.far)}
			dear := func(i int) bool {
				return refused[i].bytes > 4*accepted.bytes+1<<16 || refused[i].time > 4*accepted.time
			}
			for try := 0; try < 3 || try < 100 && (dear(0) || dear(1)); try++ {
				must(t, accepted.of(limit.ready(limit.most)))
				for i, n := range beyond {
					was, before := there(), m.Applied()
					err := refused[i].of(tries[i])
					rig.Wants(t, err, limit.want)
					if text := err.Error(); zk.MaybeApplied(err) || !strings.Contains(text, strconv.Itoa(limit.most)) || len(text) > 1000 {
						t.Errorf("%d: an error of %d bytes, want at most 1000 that name the limit %d, certainly not applied: %.300s", n, len(text), limit.most, text)
					}
					if st, err := other.Set(ctx, "/", nil, zk.AnyVersion); err != nil || st.Mzxid != before+limit.takes+1 {
						t.Errorf("%d: the next write is %v after %v, %v; want %v", n, st.Mzxid, before, err, before+limit.takes+1)
					}
					if now := there(); now != was {
						t.Errorf("%d: %s, before %s; want no change", n, now, was)
					}
				}
			}
			for i, n := range beyond {
				if dear(i) {
					t.Errorf("%d are refused for %+v, %d are accepted for %+v; want the refusal to cost no more", n, refused[i], limit.most, accepted)
				}
			}
		})
	}
}

// cost is the least that a call has taken.
type cost struct {
	bytes uint64
	time  time.Duration
}

func (c *cost) of(call func() error) error {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	began := time.Now()
	err := call()
	took := time.Since(began)
	runtime.ReadMemStats(&after)
	bytes := after.TotalAlloc - before.TotalAlloc
	if c.time == 0 {
		*c = cost{bytes, took}
	}
	c.bytes, c.time = min(c.bytes, bytes), min(c.time, took)
	return err
}

// A watch buffers a bounded number of events. It reports an overflow beyond
// that, which costs neither the writers' time nor memory.
func TestWaitingEventsAreBounded(t *testing.T) {
	testsize.SkipByDefault(t, "it writes much")
	ctx, m, s := rig.Single(t, zk.Config{})
	paths := [...]string{"/v", "/w"} // alternating, because equal adjacent events are coalesced
	rig.DoAll(t, ctx, s, rig.OpCreate(paths[0]), rig.OpCreate(paths[1]))
	sets := func(n int) func() error {
		return func() error {
			for i := range n {
				if _, err := s.Set(ctx, paths[i%2], nil, zk.AnyVersion); err != nil {
					return err
				}
			}
			return nil
		}
	}
	var alone, watched cost
	dear := func() bool { return watched.bytes > 2*alone.bytes || watched.time > 4*alone.time }
	for try := 0; try < 3 || try < 100 && dear(); try++ {
		must(t, alone.of(sets(1000)))
		for n, want := range map[int]zk.EventType{128: zk.EventChanged, 1000: zk.EventOverflow} {
			watcher := rig.Session(t, ctx, m)
			w, err := watcher.Watch(ctx, "/", zk.WatchSubtree)
			must(t, err)
			if n == 1000 {
				must(t, watched.of(sets(n)))
			} else {
				must(t, sets(n)())
			}
			must(t, watcher.Close())
			var last zk.EventType
			told := 0
			for event := range w.Events() {
				if event.Type != zk.EventSession {
					last = event.Type
					told++
				}
			}
			if last != want || told < 128 || told > 129 {
				t.Errorf("of %d events %d are told, and at last %v; want 128 or 129, and %v", n, told, last, want)
			}
		}
	}
	if dear() {
		t.Errorf("1,000 writes take %+v, with a watch that nobody reads %+v; want about the same", alone, watched)
	}
}

// A session's watches are bounded, and long paths count for more (WT-46). A
// call beyond the bound sets no watch, reads nothing, and takes no room from
// others. It succeeds as soon as a watch has gone.
func TestWatchesAreBounded(t *testing.T) {
	ctx, m, s := rig.Single(t, zk.Config{})
	rig.DoAll(t, ctx, s, rig.OpCreate("/v"))
	w := rig.Connect(t, ctx, m, zk.SessionConfig{MaxWatches: 10})
	missing := func(ctx context.Context, i int) error {
		_, _, _, err := w.Session.ExistsW(ctx, fmt.Sprint("/missing-", i))
		return err
	}
	one, cancel := context.WithCancel(ctx)
	must(t, missing(one, 0))
	for i := range 8 {
		must(t, missing(ctx, i+1))
	}
	refused := func(what string, err error) {
		t.Helper()
		rig.Wants(t, err, zk.ErrThrottled)
		if m.Stats().Watches != 9 {
			t.Errorf("%s: %d watches, want 9", what, m.Stats().Watches)
		}
	}
	_, err := w.Session.Watch(ctx, "/v", zk.WatchNode) // two
	refused("a persistent one", err)
	refused("a listener's", w.Listener.AddWatch("/v", false))
	refused("several", w.Listener.SetWatches(m.Applied(), zk.WatchSet{Data: []string{"/v"}, Exist: []string{"/x"}}))
	_, _, _, err = w.Session.GetW(ctx, "/v")
	must(t, err)
	_, err = s.Set(ctx, "/v", nil, zk.AnyVersion) // its event consumes it
	must(t, err)
	long := "/" + strings.Repeat("x", 512)
	_, _, _, err = w.Session.ExistsW(ctx, long)
	refused("a long path", err)
	_, _, _, err = s.ExistsW(ctx, long)
	must(t, err)
	rig.DoAll(t, ctx, s, rig.OpCreate(long))
	cancel()
	rig.Eventually(t, "its context takes it away", func() bool { return m.Stats().Watches == 8 })
	_, _, _, err = w.Session.ExistsW(ctx, long+"y")
	must(t, err)
	must(t, w.Session.Close())
	if n := m.Stats().Watches; n != 0 {
		t.Errorf("%d watches are left, want 0", n)
	}
}

// A large MultiRead returns what the single reads would, all from one moment,
// although others write meanwhile (DM-66).
func TestLargeMultiReadSeesOneState(t *testing.T) {
	testsize.SkipByDefault(t, "it writes much")
	ctx, m, s := rig.Single(t, zk.Config{})
	rig.DoAll(t, ctx, s, rig.OpCreate("/d"), rig.OpCreate("/a"), rig.OpCreate("/b"), zk.OpCreate("/empty", []byte{}, zk.Persistent))
	rig.CreateWithACL(t, ctx, s, "/secret", rig.World(zk.PermAll&^zk.PermRead))
	for page := range 5 {
		ops := make([]zk.Op, 1000)
		for i := range ops {
			ops[i] = rig.OpCreate(fmt.Sprintf("/d/%05d", 1000*page+i))
		}
		rig.DoAll(t, ctx, s, ops...)
	}
	l := s.Listener()
	var reads []zk.ReadRequest
	var want []zk.ReadResult
	for _, p := range []string{"/d", "/empty", "/secret", "/missing", "/bad/", "no path", ""} {
		for _, children := range []bool{false, true} {
			reads = append(reads, zk.ReadRequest{Path: p, Children: children})
			got, _, err := l.MultiRead(ctx, reads[len(reads)-1])
			must(t, err)
			want = append(want, got[0])
		}
	}
	if names := want[1].Names; len(names) != 5000 || !slices.IsSorted(names) {
		t.Errorf("%d names; want 5000, sorted", len(names))
	}
	_, err := s.Txn(ctx, rig.OpSet("/a"), rig.OpSet("/b"))
	must(t, err)
	var writer sync.WaitGroup
	some, stop := context.WithCancel(ctx)
	writer.Go(func() {
		for some.Err() == nil {
			if _, err := s.Txn(ctx, rig.OpSet("/a"), rig.OpSet("/b")); err != nil {
				t.Error(err)
			}
		}
	})
	reads = append(reads, slices.Repeat([]zk.ReadRequest{{Path: "/a"}, {Path: "/b"}}, 3000)...)
	for range 10 {
		before := m.Applied()
		got, z, err := l.MultiRead(ctx, reads...)
		must(t, err)
		if a, b := fmt.Sprint(got[:len(want)]), fmt.Sprint(want); a != b || got[2].Data == nil || got[0].Data != nil {
			t.Fatal("their results differ in a large batch")
		}
		changed := got[len(want)].Stat.Mzxid
		if z < before || changed > z {
			t.Errorf("a change at %v in an answer as of %v, asked at %v; want the answer no older than either", changed, z, before)
		}
		for _, r := range got[len(want):] {
			if r.Stat.Mzxid != changed {
				t.Fatalf("changes at %v and %v in one answer, want one zxid", changed, r.Stat.Mzxid)
			}
		}
	}
	stop()
	writer.Wait()
}

// The end of a session with many watches is reported to each of them, once, and
// leaves none (D30).
func TestSessionEndReachesEachOfManyWatches(t *testing.T) {
	ctx, m, other := rig.Single(t, zk.Config{})
	w := rig.Connect(t, ctx, m, zk.SessionConfig{})
	var watched zk.WatchSet
	var one []<-chan zk.Event
	for i := range 5000 {
		watched.Exist = append(watched.Exist, fmt.Sprint("/missing-", i))
		_, _, ch, err := w.Session.ExistsW(ctx, watched.Exist[i])
		must(t, err)
		one = append(one, ch)
	}
	must(t, w.Listener.SetWatches(0, watched))
	if n := m.Stats().Watches; n != 10_000 {
		t.Errorf("%d watches, want 10000", n)
	}
	must(t, w.Session.Close())
	rig.DoAll(t, ctx, other, rig.OpCreate(watched.Exist[4999]))
	for i, ch := range one {
		if ev := rig.Next(t, ch); ev.Type != zk.EventSession {
			t.Fatalf("watch %d hears %+v, want EventSession", i, ev)
		}
		if _, more := <-ch; more {
			t.Fatalf("watch %d hears more", i)
		}
	}
	rig.Eventually(t, "watches are left", func() bool { return m.Stats().Watches == 0 })
}

// A soft quota refuses nothing. The leader reports that it is exceeded, but not
// too often (DM-74).
func TestSoftQuotaIsReported(t *testing.T) {
	var told atomic.Int64
	log := slog.New(watchLog{slog.NewTextHandler(t.Output(), nil), "soft quota exceeded", &told})
	rig.Bubble(t, 3, zktest.Config{Base: zk.Config{Logger: log, EnforceQuota: true}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := rig.Session(t, ctx, c.Member(1))
		rig.Create(t, ctx, s, "/app", zk.Persistent)
		_, err := s.Create(ctx, "/zookeeper/quota/app/zookeeper_limits", []byte("count=3,bytes=-1"), zk.Parents)
		must(t, err)
		_, err = s.Create(ctx, "/zookeeper/quota/app/zookeeper_stats", []byte("count=0,bytes=0"), zk.Persistent)
		must(t, err)
		for i := range 2 {
			rig.Create(t, ctx, s, fmt.Sprint("/app/", i), zk.Persistent)
		}
		rig.Quiesce(t, ctx, c)
		if n := told.Load(); n != 0 {
			t.Fatalf("told %d times with the quota just used up, want 0", n)
		}
		for i := range 50 {
			rig.Create(t, ctx, s, fmt.Sprint("/app/more-", i), zk.Persistent)
		}
		rig.Quiesce(t, ctx, c)
		if n := told.Load(); n != 1 {
			t.Errorf("told %d times at once, want 1", n)
		}
		time.Sleep(time.Minute)
		rig.Create(t, ctx, s, "/app/last", zk.Persistent)
		rig.Quiesce(t, ctx, c)
		if n := told.Load(); n != 2 {
			t.Errorf("told %d times in all, want 2", n)
		}
	})
}

// Setting, changing or deleting a quota needs ADMIN on the znode that it
// limits, or on the nearest ancestor. So no one else can keep an owner from
// writing (DM-79).
func TestQuotasNeedAdminPermission(t *testing.T) {
	ctx, m, _ := rig.Single(t, zk.Config{EnforceQuota: true})
	alice, mallory, super := rig.SessionAs(t, ctx, m, rig.Auth("digest", "alice:right")), rig.SessionAs(t, ctx, m, rig.Auth("digest", "alice:wrong")), rig.SessionAs(t, ctx, m, rig.Auth("super", ""))
	rig.Create(t, ctx, alice, "/open", zk.Persistent)
	_, err := alice.Do(ctx, zk.OpCreate("/hers", nil, zk.Persistent).WithACL(zk.CreatorACL()...))
	must(t, err)
	const hers = "/zookeeper/quota/hers"
	limit := func(of string) []zk.Op {
		return []zk.Op{
			zk.OpCreate("/zookeeper/quota"+of+"/zookeeper_limits", []byte("countHardLimit=1"), zk.Parents),
			zk.OpCreate("/zookeeper/quota"+of+"/zookeeper_stats", nil, zk.Parents),
		}
	}
	for _, of := range []string{"/hers", "/hers/not/yet"} {
		for _, op := range limit(of) {
			_, err := mallory.Do(ctx, op)
			rig.Wants(t, err, zk.ErrNoAuth)
		}
	}
	_, err = mallory.Create(ctx, hers+"/zookeeper_limits/x", nil, zk.Parents)
	rig.Wants(t, err, zk.ErrNoAuth)
	_, err = mallory.Txn(ctx, append([]zk.Op{zk.OpCreate("/m", nil, zk.Persistent)}, limit("/hers")...)...)
	rig.Wants(t, err, zk.ErrNoAuth)
	rig.Create(t, ctx, alice, "/hers/1", zk.Persistent)
	rig.Create(t, ctx, alice, "/hers/2", zk.Persistent)

	for _, s := range []*zk.Session{alice, super} {
		_, err = s.Txn(ctx, limit("/hers")...)
		must(t, err)
		_, err = alice.Create(ctx, "/hers/3", nil, zk.Persistent)
		rig.Wants(t, err, zk.ErrQuotaExceeded)
		for _, name := range []string{"/zookeeper_limits", "/zookeeper_stats"} {
			_, err = mallory.Set(ctx, hers+name, []byte("count=99,countHardLimit=0"), zk.AnyVersion)
			rig.Wants(t, err, zk.ErrNoAuth)
			_, err = mallory.SetACL(ctx, hers+name, zk.CreatorACL(), zk.AnyVersion)
			rig.Wants(t, err, zk.ErrNoAuth)
			rig.Wants(t, mallory.Delete(ctx, hers+name, zk.AnyVersion), zk.ErrNoAuth)
		}
		rig.Wants(t, mallory.DeleteTree(ctx, hers), zk.ErrNoAuth)
		_, err = s.Set(ctx, hers+"/zookeeper_limits", []byte("countHardLimit=9"), zk.AnyVersion)
		must(t, err)
		rig.Create(t, ctx, alice, "/hers/3", zk.Ephemeral)
		must(t, alice.Delete(ctx, "/hers/3", zk.AnyVersion))
		must(t, s.DeleteTree(ctx, hers))
	}

	_, err = mallory.Txn(ctx, limit("/open")...) // everybody may do everything with it
	must(t, err)
	_, err = alice.Create(ctx, "/open/1", nil, zk.Persistent)
	rig.Wants(t, err, zk.ErrQuotaExceeded)
	must(t, alice.DeleteTree(ctx, "/zookeeper/quota/open"))
}

// Only the znodes that a read scans are counted. A predecessor is found without
// scanning its siblings (E5).
func TestOnlyScannedZnodesAreCounted(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(0)
		s := rig.Session(t, ctx, m)
		rig.Create(t, ctx, s, "/d", zk.Persistent)
		const n = 600 // more than a page, of any read
		var last, none string
		for i := range n {
			z, err := s.Create(ctx, fmt.Sprintf("/d/%c-", 'a'+i%2), nil, zk.Sequential)
			must(t, err)
			last = z.Path
		}
		l := s.Listener()
		view := func(fn func(v *zk.View) error) func() error {
			return func() error { return s.View(ctx, fn) }
		}
		preceding := func(match func(string) bool) func() error {
			return func() error {
				z, _, err := s.Preceding(ctx, last, match)
				none = z.Path
				return err
			}
		}
		for _, k := range []struct {
			what string
			want int64
			read func() error
		}{
			{"get", 0, func() error { _, _, err := s.Get(ctx, last); return err }},
			{"exists", 0, func() error { _, _, err := s.Exists(ctx, "/d"); return err }},
			{"children", n, func() error { _, _, err := s.Children(ctx, "/d"); return err }},
			{"children of a leaf", 0, func() error { _, _, err := s.Children(ctx, last); return err }},
			{"children with a watch", n, func() error { _, _, _, err := s.ChildrenW(ctx, "/d"); return err }},
			{"pages of children", n, func() error { return rig.LastError(s.ChildrenSeq(ctx, "/d", "")) }},
			{"the later children", n / 2, func() error { return rig.LastError(s.ChildrenSeq(ctx, "/d", "b")) }},
			{"the first children", 8, func() error { return firstError(s.ChildrenSeq(ctx, "/d", "")) }},
			{"the first in sequence", 8, func() error { return firstError(s.Sequential(ctx, "/d")) }},
			{"in sequence", n, func() error { return rig.LastError(s.Sequential(ctx, "/d")) }},
			{"the one before", 1, preceding(func(string) bool { return true })},
			{"the one of its kind before", 2, preceding(func(name string) bool { return name[0] == 'b' })},
			{"none before", n - 1, preceding(func(string) bool { return false })},
			{"walk", n + 1, func() error { return rig.LastError(s.Walk(ctx, "/d")) }},
			{"children in a view", n, view(func(v *zk.View) error { return rig.LastError(v.Children("/d")) })},
			{"walk in a view", n + 1, view(func(v *zk.View) error { return rig.LastError(v.Walk("/d")) })},
			{"a step in a view", 1, view(func(v *zk.View) error { _, _, err := v.Prev("/d", "b"); return err })},
			{"a znode in a view", 0, view(func(v *zk.View) error { _, err := v.Get(last); return err })},
			{"a member's view", n + 1, func() error {
				return m.View(ctx, func(v *zk.View) error { return rig.LastError(v.Walk("/d")) })
			}},
			{"a client's list", n, func() error { _, _, _, err := l.List(ctx, "/d", false); return err }},
			{"a client's several reads", n, func() error {
				_, _, err := l.MultiRead(ctx, zk.ReadRequest{Path: "/d", Children: true}, zk.ReadRequest{Path: last})
				return err
			}},
			{"a client's count", n, func() error { _, _, err := l.Descendants(ctx, "/d"); return err }},
			{"a guard of a count", 0, func() error { _, err := s.Txn(ctx, zk.OpCheckChildren("/d", zk.Equal, n)); return err }},
		} {
			before := m.Stats().Scanned
			must(t, k.read())
			if got := m.Stats().Scanned - before; got != k.want {
				t.Errorf("%s went over %d znodes, want %d", k.what, got, k.want)
			}
		}
		if none != "" {
			t.Errorf("found %q, where nothing matches; want none", none)
		}
	})
}

// firstError takes the first element only.
func firstError[T any](seq iter.Seq2[T, error]) error {
	for _, err := range seq {
		return err
	}
	return nil
}

// At the size limit every API refuses growth with an error that its callers
// know, and lets them delete (P21).
func TestSizeLimitRefusesGrowthThroughEveryAPI(t *testing.T) {
	const limit = 100_000
	ctx, m, s := rig.Single(t, zk.Config{MaxDataBytes: limit, Logger: slog.New(slog.DiscardHandler)})
	value := make([]byte, 60_000)
	_, err := s.Create(ctx, "/a", value, zk.Persistent)
	must(t, err)
	var backup bytes.Buffer
	_, err = m.Backup(ctx, &backup)
	must(t, err)

	before := m.Applied()
	_, err = s.Create(ctx, "/b", value, zk.Persistent)
	rig.Wants(t, err, zk.ErrNoSpace)
	if zk.MaybeApplied(err) || m.Applied() != before || !strings.Contains(err.Error(), "Config.MaxDataBytes") {
		t.Errorf("%v, at %v after %v; want an error that names Config.MaxDataBytes, with nothing applied", err, m.Applied(), before)
	}
	_, err = s.Create(ctx, "/a", value, zk.Persistent)
	rig.Wants(t, err, zk.ErrNodeExists)

	// Pipelined calls keep their order, and only the one that is too much
	// fails.
	done, l := make(chan *zk.Call, 3), s.Listener()
	calls := []*zk.Call{
		l.Go(ctx, done, rig.OpCreate("/1")), l.Go(ctx, done, zk.OpSet("/1", value, -1)), l.Go(ctx, done, rig.OpDelete("/1")),
	}
	for i, want := range []zk.Code{0, zk.ErrNoSpace, 0} {
		if c := <-done; c != calls[i] || zk.CodeOf(c.Error) != want {
			t.Errorf("answer %d: %v to %v; want code %v, in the order of the calls", i, c.Error, c.Ops[0].Name(), want)
		}
	}

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	server := &wire.Server{Member: m}
	defer server.Close()
	go server.Serve(listener)
	client, err := wire.Dial(ctx, wire.ClientConfig{Servers: []string{listener.Addr().String()}})
	must(t, err)
	defer client.Close()
	_, err = client.Create(ctx, "/b", value, zk.Persistent)
	rig.Wants(t, err, zk.ErrQuotaExceeded)
	_, err = client.Txn(ctx, wire.OpCreate("/c", nil, zk.Persistent), wire.OpCreate("/b", value, zk.Persistent))
	rig.Wants(t, err, zk.ErrQuotaExceeded)

	handler := &admin.Handler{Member: m, Auth: func(*http.Request) (admin.Caller, error) {
		return admin.Caller{Access: admin.Operate}, nil
	}}
	answer := httptest.NewRecorder()
	put := httptest.NewRequest("PUT", "http://localhost/api/v1/znodes/b?create", bytes.NewReader(value))
	handler.ServeHTTP(answer, put)
	if answer.Code != 507 || !strings.Contains(answer.Body.String(), `"NoSpace"`) {
		t.Errorf("over HTTP: %d %s, want 507 with NoSpace", answer.Code, answer.Body)
	}
	answer = httptest.NewRecorder()
	handler.ServeHTTP(answer, httptest.NewRequest("GET", "http://localhost/metrics", nil))
	for _, line := range []string{"zk_no_space_writes_total 5", "zk_size_limit_bytes 100000"} {
		if !strings.Contains(answer.Body.String(), line+"\n") {
			t.Errorf("the metrics lack %q", line)
		}
	}

	must(t, client.Delete(ctx, "/a", zk.AnyVersion))
	_, err = client.Create(ctx, "/b", value, zk.Persistent)
	must(t, err)

	// A backup replaces the tree, so it has to fit by itself.
	_, small, _ := rig.Single(t, zk.Config{MaxDataBytes: limit / 2, Logger: slog.New(slog.DiscardHandler)})
	err = small.Restore(ctx, bytes.NewReader(backup.Bytes()))
	rig.Wants(t, err, zk.ErrNoSpace)
	if !strings.Contains(err.Error(), fmt.Sprintf("to restore take %d bytes", backup.Len())) {
		t.Errorf("a backup of %d bytes: %v, want the error to name that size", backup.Len(), err)
	}
	must(t, client.Close()) // or the restore would wait for its session to time out
	must(t, m.Restore(ctx, &backup))
}
