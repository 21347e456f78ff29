// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
)

// manyZnodes is the size used where no limit applies. One DeleteTree can delete
// that many.
const manyZnodes = 100_000

// stallSetup is an ensemble with one caller that makes a large request, and
// others that it may stall.
type stallSetup struct {
	b       *testing.B
	ctx     context.Context
	m       *zk.Member // serves the request; the others use the last member
	s       *zk.Session
	members []*zk.Member
}

func (c *stallSetup) must(err error) {
	c.b.Helper()
	if err != nil {
		c.b.Fatal(err)
	}
}

// open opens a session on that member, and drops the events of its listener.
func (c *stallSetup) open(m *zk.Member, auth ...zk.Auth) *zk.Session {
	c.b.Helper()
	s, err := m.NewSession(c.ctx, zk.SessionConfig{Timeout: time.Minute, Auth: auth, Events: func(zk.Event) {}})
	c.must(err)
	return s
}

// fill creates n znodes below dir, which need not exist, in transactions as
// large as possible.
func (c *stallSetup) fill(s *zk.Session, dir string, n int, mode zk.CreateMode, acl ...zk.ACL) {
	c.b.Helper()
	if _, ok, err := s.Exists(c.ctx, dir); !ok {
		c.must(err)
		_, err = s.Create(c.ctx, dir, nil, zk.Parents)
		c.must(err)
		_, err = s.Set(c.ctx, dir, nil, zk.AnyVersion)
		c.must(err)
	}
	most := min(1024, 900_000/(len(dir)+100))
	for i := 0; i < n; i += most {
		var ops []zk.Op
		for k := i; k < min(i+most, n); k++ {
			op := zk.OpCreate(fmt.Sprintf("%s/%07d", dir, k), nil, mode)
			if acl != nil {
				op = op.WithACL(acl...)
			}
			ops = append(ops, op)
		}
		_, err := s.Txn(c.ctx, ops...)
		c.must(err)
	}
}

// quota puts the subtree at path under a quota.
func (c *stallSetup) quota(path string) {
	c.b.Helper()
	_, err := c.s.Create(c.ctx, "/zookeeper/quota"+path+"/zookeeper_limits", []byte("count=-1,bytes=-1"), zk.Parents)
	c.must(err)
	_, err = c.s.Create(c.ctx, "/zookeeper/quota"+path+"/zookeeper_stats", nil, zk.Persistent)
	c.must(err)
}

// deepest is the deepest directory, with long names, that can still have
// children.
func deepest(length int) string {
	const levels = 500
	return strings.Repeat("/"+strings.Repeat("x", length/levels-1), levels)
}

// hugeACL is an ACL of the maximum length, whose last entry matches no caller
// here.
func hugeACL() (acl []zk.ACL) {
	for i := range 1023 {
		acl = append(acl, zk.ACL{Perm: zk.PermRead, Scheme: "ip", ID: fmt.Sprintf("10.%d.%d.0/24", i/256, i%256)})
	}
	return append(acl, zk.ACL{Perm: zk.PermAll, Scheme: "ip", ID: "127.0.0.0/8"})
}

// largest are the largest requests of every kind that the limits allow
// (docs/limits.md). Each function prepares and returns its request.
var largest = map[string]func(c *stallSetup) func(){
	"nothing": func(*stallSetup) func() { return func() { time.Sleep(300 * time.Millisecond) } },
	"a value of 1 MiB": func(c *stallSetup) func() {
		return func() { _, err := c.s.Create(c.ctx, "/v", make([]byte, 1<<20), zk.Persistent); c.must(err) }
	},
	"a transaction of 1,024 operations, 1 MiB": func(c *stallSetup) func() {
		var ops []zk.Op
		for i := range 1024 {
			ops = append(ops, zk.OpCreate(fmt.Sprint("/t-", i), make([]byte, 900), zk.Persistent))
		}
		return func() { _, err := c.s.Txn(c.ctx, ops...); c.must(err) }
	},
	"a transaction on long paths, with quota and subtree watch": func(c *stallSetup) func() {
		dir := deepest(15_000)
		c.fill(c.s, dir, 60, zk.Persistent)
		c.quota("/elsewhere")
		_, err := c.open(c.members[len(c.members)-1]).Watch(c.ctx, "/elsewhere", zk.WatchSubtree)
		c.must(err)
		var ops []zk.Op
		for i := range 60 {
			ops = append(ops, zk.OpSet(fmt.Sprintf("%s/%07d", dir, i), []byte("x"), zk.AnyVersion))
		}
		return func() { _, err := c.s.Txn(c.ctx, ops...); c.must(err) }
	},
	"a transaction that makes 20,000 parents": func(c *stallSetup) func() {
		var ops []zk.Op
		for i := range 26 {
			ops = append(ops, zk.OpCreate(fmt.Sprint("/", i, strings.Repeat("/x", 500)), nil, zk.Parents))
		}
		return func() { _, err := c.s.Txn(c.ctx, ops...); c.must(err) }
	},
	"a transaction that checks the longest ACLs": func(c *stallSetup) func() {
		var ops []zk.Op
		s := c.open(c.m, zk.Auth{Scheme: "ip", Cred: []byte("127.0.0.1")})
		for i := range 10 {
			_, err := c.s.Do(c.ctx, zk.OpCreate(fmt.Sprint("/acl-", i), nil, zk.Persistent).WithACL(hugeACL()...))
			c.must(err)
		}
		for i := range 1024 {
			ops = append(ops, zk.OpSet(fmt.Sprint("/acl-", i%10), nil, zk.AnyVersion))
		}
		return func() { _, err := s.Txn(c.ctx, ops...); c.must(err) }
	},
	"DeleteTree of 100,000": func(c *stallSetup) func() {
		c.fill(c.s, "/t", manyZnodes-1, zk.Persistent)
		return func() { c.must(c.s.DeleteTree(c.ctx, "/t")) }
	},
	"DeleteTree of 100,000, with 100 subtree watches": func(c *stallSetup) func() {
		c.fill(c.s, "/t", manyZnodes-1, zk.Persistent)
		for range 100 {
			_, err := c.open(c.members[len(c.members)-1]).Watch(c.ctx, "/", zk.WatchSubtree)
			c.must(err)
		}
		return func() { c.must(c.s.DeleteTree(c.ctx, "/t")) }
	},
	"DeleteTree of 100,000, 500 levels deep, with quota and subtree watch": func(c *stallSetup) func() {
		dir := deepest(1000)
		c.fill(c.s, dir, manyZnodes-500, zk.Persistent)
		c.quota("/x")
		_, err := c.open(c.members[len(c.members)-1]).Watch(c.ctx, "/x", zk.WatchSubtree)
		c.must(err)
		return func() { c.must(c.s.DeleteTree(c.ctx, "/x")) }
	},
	"DeleteTree of 100,000, 500 levels deep, with 1,000 watches elsewhere": func(c *stallSetup) func() {
		c.fill(c.s, deepest(1000), manyZnodes-500, zk.Persistent)
		var set zk.WatchSet
		for i := range 500 {
			set.Exist = append(set.Exist, fmt.Sprint("/missing-", i))
			set.Persistent = append(set.Persistent, fmt.Sprint("/kept-", i))
		}
		c.must(c.open(c.members[len(c.members)-1]).Listener().SetWatches(0, set))
		return func() { c.must(c.s.DeleteTree(c.ctx, "/x")) }
	},
	"DeleteTree of 100,000 with the longest ACLs": func(c *stallSetup) func() {
		s := c.open(c.m, zk.Auth{Scheme: "ip", Cred: []byte("127.0.0.1")})
		_, err := s.Do(c.ctx, zk.OpCreate("/t", nil, zk.Persistent).WithACL(hugeACL()...))
		c.must(err)
		for i := range 10 { // one ACL per request, because it is logged with each operation
			c.fill(s, fmt.Sprint("/t/", i), manyZnodes/10-2, zk.Persistent)
		}
		return func() { c.must(s.DeleteTree(c.ctx, "/t")) }
	},
	"a quota on 100,000": func(c *stallSetup) func() {
		c.fill(c.s, "/t", manyZnodes, zk.Persistent)
		return func() { c.quota("/t") }
	},
	"the end of a session with 10,000 ephemerals": func(c *stallSetup) func() {
		s := c.open(c.m)
		c.fill(s, "/t", 10_000, zk.Ephemeral)
		return func() { c.must(s.Close()) }
	},
	"the end of a session with 1,000,000 watches": func(c *stallSetup) func() {
		s := c.open(c.m)
		var set zk.WatchSet
		for i := range 1_000_000 {
			set.Exist = append(set.Exist, fmt.Sprint("/missing-", i))
		}
		c.must(s.Listener().SetWatches(0, set))
		return func() { c.must(s.Close()) }
	},
	"SetWatches of 250,000": func(c *stallSetup) func() {
		s := c.open(c.m)
		var set zk.WatchSet
		for i := range 250_000 {
			set.Exist = append(set.Exist, fmt.Sprint("/missing-", i))
		}
		return func() { c.must(s.Listener().SetWatches(0, set)) }
	},
	"MultiRead of 60,000": func(c *stallSetup) func() {
		c.fill(c.s, "/t", 1000, zk.Persistent)
		return func() {
			_, _, err := c.s.Listener().MultiRead(c.ctx, slices.Repeat([]zk.ReadRequest{{Path: "/t"}}, 60_000)...)
			c.must(err)
		}
	},
	"MultiRead of 60,000 that checks the longest ACL": func(c *stallSetup) func() {
		s := c.open(c.m, zk.Auth{Scheme: "ip", Cred: []byte("127.0.0.1")})
		_, err := c.s.Do(c.ctx, zk.OpCreate("/t", nil, zk.Persistent).WithACL(hugeACL()...))
		c.must(err)
		return func() {
			_, _, err := s.Listener().MultiRead(c.ctx, slices.Repeat([]zk.ReadRequest{{Path: "/t"}}, 60_000)...)
			c.must(err)
		}
	},
	"MultiRead of 64 MiB of names": func(c *stallSetup) func() {
		c.fill(c.s, "/t", manyZnodes, zk.Persistent)
		return func() {
			_, _, err := c.s.Listener().MultiRead(c.ctx, slices.Repeat([]zk.ReadRequest{{Path: "/t", Children: true}}, (64<<20)/(8*manyZnodes))...)
			c.must(err)
		}
	},
	"Children of 100,000": func(c *stallSetup) func() {
		c.fill(c.s, "/t", manyZnodes, zk.Persistent)
		return func() { _, _, err := c.s.Children(c.ctx, "/t"); c.must(err) }
	},
	"Descendants, 100,000": func(c *stallSetup) func() {
		c.fill(c.s, "/t", manyZnodes, zk.Persistent)
		return func() { _, _, err := c.s.Listener().Descendants(c.ctx, "/t"); c.must(err) }
	},
	"Walk over 100,000": func(c *stallSetup) func() {
		c.fill(c.s, "/t", manyZnodes, zk.Persistent)
		return func() {
			for _, err := range c.s.Walk(c.ctx, "/t") {
				c.must(err)
			}
		}
	},
	"a snapshot of 100,000": func(c *stallSetup) func() {
		c.fill(c.s, "/t", manyZnodes, zk.Persistent)
		return func() { c.must(c.m.Compact(c.ctx)) }
	},
	"a backup of 100,000": func(c *stallSetup) func() {
		c.fill(c.s, "/t", manyZnodes, zk.Persistent)
		return func() { _, err := c.m.Backup(c.ctx, io.Discard); c.must(err) }
	},
	"a restore of 100,000, with subtree watch": func(c *stallSetup) func() {
		c.fill(c.s, "/t", manyZnodes, zk.Persistent)
		var saved bytes.Buffer
		_, err := c.m.Backup(c.ctx, &saved)
		c.must(err)
		_, err = c.open(c.members[len(c.members)-1]).Watch(c.ctx, "/", zk.WatchSubtree)
		c.must(err)
		return func() { c.must(c.m.Restore(c.ctx, &saved)) }
	},
}

// gap is the longest time that other callers waited for a response.
type gap struct {
	name              string
	write, read, took time.Duration
}

// underLoad makes the request while other callers keep making small writes and
// reads.
func (c *stallSetup) underLoad(name string, request func()) gap {
	m := c.members[len(c.members)-1]
	_, err := c.s.Create(c.ctx, "/others", nil, zk.Persistent)
	c.must(err)
	c.must(m.WaitZxid(c.ctx, c.s.LastZxid()))
	runtime.GC() // do not count the preparation
	g, ended := gap{name: name}, make(chan struct{})
	var others sync.WaitGroup
	again := func(longest *time.Duration, do func(s *zk.Session) error) {
		others.Go(func() {
			for s, last := (*zk.Session)(nil), time.Now(); ; {
				if s == nil || s.Err() != nil { // a restore ends all sessions
					s, _ = m.Session(c.ctx)
				}
				if err := do(s); err == nil {
					now := time.Now()
					*longest, last = max(*longest, now.Sub(last)), now
				}
				select {
				case <-ended:
					return
				case <-time.After(100 * time.Microsecond):
				}
			}
		})
	}
	again(&g.write, func(s *zk.Session) error { _, err := s.Set(c.ctx, "/others", nil, zk.AnyVersion); return err })
	again(&g.read, func(s *zk.Session) error { _, _, err := s.Get(c.ctx, "/others"); return err })
	time.Sleep(20 * time.Millisecond)
	began := time.Now()
	request()
	g.took = time.Since(began)
	time.Sleep(50 * time.Millisecond) // the aftermath counts too
	close(ended)
	others.Wait()
	return g
}

// BenchmarkHeldUp makes the largest permitted request of every kind once, and
// prints how long it stalls other callers, the longest first. The row "nothing"
// is the machine's baseline. Sizes without a limit are 100,000.
func BenchmarkHeldUp(b *testing.B) {
	for _, n := range []int{1, 3} {
		var all []gap
		for _, name := range slices.Sorted(maps.Keys(largest)) {
			b.Run(fmt.Sprintf("members=%d/%s", n, name), func(b *testing.B) {
				for range b.N {
					c := &stallSetup{b: b, ctx: b.Context(), members: openZK(b, n)}
					c.m = c.members[0]
					c.s = openSession(b, c.m)
					g := c.underLoad(name, largest[name](c))
					closeAll(c.members)
					b.ReportMetric(millis(g.write), "write-ms")
					b.ReportMetric(millis(g.read), "read-ms")
					all = append(all, g)
				}
			})
		}
		slices.SortFunc(all, func(x, y gap) int { return cmp.Compare(max(y.write, y.read), max(x.write, x.read)) })
		fmt.Printf("%d members: longest write, longest read, and the request itself\n", n)
		for _, g := range all {
			fmt.Printf("%8d ms %8d ms %8d ms  %s\n", g.write.Milliseconds(), g.read.Milliseconds(), g.took.Milliseconds(), g.name)
		}
	}
}
