// SPDX-License-Identifier: Apache-2.0

package libtest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/knadh/koanf/parsers/toml/v2"
	"github.com/knadh/koanf/v2"

	"github.com/zk/zk"
	"github.com/zk/zk/integrations/zkkoanf"
	"github.com/zk/zk/internal/test/testkit/adaptertest"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// load returns the flat keys, or the error's code.
func load(p *zkkoanf.Provider, parser koanf.Parser) string {
	k := koanf.New(".")
	if err := k.Load(p, parser); err != nil {
		return zk.CodeOf(err).Error()
	}
	return fmt.Sprint(k.All())
}

// watch returns a function that checks what has arrived within 20 s.
func watch(t *testing.T, p *zkkoanf.Provider, parser koanf.Parser) (want func(...string)) {
	arrived := make(chan string, 100)
	must(t, p.Watch(func(_ any, err error) {
		if err != nil {
			arrived <- "watch: " + zk.CodeOf(err).Error()
		} else {
			arrived <- load(p, parser)
		}
	}))
	return func(want ...string) {
		t.Helper()
		time.Sleep(20 * time.Second)
		var got []string
		for len(arrived) > 0 {
			got = append(got, <-arrived)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%q arrived, want %q", got, want)
		}
	}
}

func TestSubtreeChangeArrivesOnce(t *testing.T) {
	onMembersAndClients(t, func(t *testing.T, ctx context.Context, e ensemble) {
		tree := recipes.NewTree(e.instances[1], "/config")
		p, err := zkkoanf.Subtree(ctx, e.instances[0], "/config")
		must(t, err)
		defer p.Close()
		if got := load(p, nil); got != "map[]" {
			t.Errorf("a missing subtree is %s, want %q", got, "map[]")
		}
		must(t, tree.Put(ctx, "/db/host", []byte("a")))
		time.Sleep(time.Second)
		want := watch(t, p, nil)
		want("map[db.host:a]") // from between Load and Watch

		_, err = tree.Txn(ctx, zk.OpSet("/db/host", []byte("b"), zk.AnyVersion), zk.OpCreate("/db/port", []byte("1"), 0), zk.OpCreate("/note", []byte("n"), 0))
		must(t, err)
		want("map[db.host:b db.port:1 note:n]")

		must(t, tree.Put(ctx, "/db/host", []byte("b")))
		e.ExpireSessions(e.instances[0])
		want()

		old := e.SessionOf(e.instances[0])
		e.Isolate(0)
		must(t, tree.Put(ctx, "/db/host", []byte("c")))
		must(t, tree.Delete(ctx, "/note", zk.AnyVersion))
		want()
		if got := load(p, nil); got != "map[db.host:b db.port:1 note:n]" {
			t.Errorf("without a quorum: %s, want %q", got, "map[db.host:b db.port:1 note:n]")
		}
		e.Heal()
		want("map[db.host:c db.port:1]")
		wantErr(t, "the partitioned session", old.Err(), zk.ErrSessionExpired)

		_, err = tree.Txn(ctx, zk.OpDelete("/db/host", zk.AnyVersion), zk.OpDelete("/db/port", zk.AnyVersion))
		must(t, err)
		want("map[]")
		must(t, e.SessionOf(e.instances[1]).DeleteTree(ctx, "/config"))
		want()

		e.instances[0].(io.Closer).Close()
		want("watch: " + zk.ErrClosed.Error())
	})
}

func TestZnodeChangeArrivesOnce(t *testing.T) {
	onMembersAndClients(t, func(t *testing.T, ctx context.Context, e ensemble) {
		tree := recipes.NewTree(e.instances[1], "/")
		p, err := zkkoanf.Znode(ctx, e.instances[0], "/config")
		must(t, err)
		defer p.Close()
		wantErr(t, "missing znode", koanf.New(".").Load(p, toml.Parser()), fs.ErrNotExist)
		want := watch(t, p, toml.Parser())

		must(t, tree.Put(ctx, "/config", []byte("db.port = 1")))
		want("map[db.port:1]")
		must(t, tree.Put(ctx, "/config/child", []byte("x")))
		e.ExpireSessions(e.instances[0])
		want()
		must(t, tree.Put(ctx, "/config", []byte("db.port = 2")))
		want("map[db.port:2]")
		must(t, e.SessionOf(e.instances[1]).DeleteTree(ctx, "/config"))
		want(zk.ErrNoNode.Error())

		p.Close()
		must(t, tree.Put(ctx, "/config", []byte("db.port = 3")))
		want()
		wantErr(t, "watch after Close", p.Watch(func(any, error) {}), zk.ErrClosed)
	})
}

// Healthy instances get each change. One that flaps or has a slow link may skip
// some, but never sees one twice, an older one, or half of one.
func TestChangesReachAFleet(t *testing.T) {
	const changes = 20
	adaptertest.RunFleet(t, func(f *adaptertest.Fleet) {
		t, tree := f.T, recipes.NewTree(f.Member(0), "/config")
		must(t, errors.Join(tree.Put(f.Ctx, "/a", nil), tree.Put(f.Ctx, "/b", nil), tree.Put(f.Ctx, "/large", make([]byte, 100<<10))))
		time.Sleep(time.Second) // until all members have it
		var seen [len(f.Instances)][]int
		var providers []*zkkoanf.Provider
		for i, instance := range f.Instances {
			p, err := zkkoanf.Subtree(f.Ctx, instance, "/config")
			must(t, err)
			providers = append(providers, p)
			must(t, p.Watch(func(_ any, err error) {
				k := koanf.New(".")
				if err = errors.Join(err, k.Load(p, nil)); err != nil || k.Int("a") != k.Int("b") {
					t.Errorf("instance %d has %d and %d, %v; want them equal", i, k.Int("a"), k.Int("b"), err)
				}
				seen[i] = append(seen[i], k.Int("a"))
			}))
		}
		var flapping sync.WaitGroup
		flapping.Go(f.Flap)
		for n := 1; n <= changes; n++ {
			_, err := tree.Txn(f.Ctx, zk.OpSet("/a", fmt.Append(nil, n), zk.AnyVersion), zk.OpSet("/b", fmt.Append(nil, n), zk.AnyVersion))
			must(t, err)
			time.Sleep(time.Second)
		}
		flapping.Wait()
		time.Sleep(20 * time.Second)
		for i, p := range providers {
			p.Close()
			got := seen[i]
			if !slices.IsSorted(got) || len(slices.Compact(slices.Clone(got))) != len(got) || !slices.Contains(got, changes) ||
				i >= adaptertest.Healthy && len(got) != changes {
				t.Errorf("instance %d has seen %v; want rising values with %d among them, and all of them if it is healthy", i, got, changes)
			}
		}
	})
}

func TestWatchOutlastsSlowAndPanickingFunction(t *testing.T) {
	onMembersAndClients(t, func(t *testing.T, ctx context.Context, e ensemble) {
		tree := recipes.NewTree(e.instances[1], "/config")
		p, err := zkkoanf.Subtree(ctx, e.instances[0], "/config")
		must(t, err)
		var got []string
		must(t, p.Watch(func(any, error) {
			got = append(got, load(p, nil))
			time.Sleep(10 * time.Second)
			panic("bug")
		}))
		for _, n := range []string{"1", "2", "3"} {
			must(t, tree.Put(ctx, "/n", []byte(n)))
			time.Sleep(time.Second)
		}
		time.Sleep(30 * time.Second)
		p.Close()
		if !slices.Equal(got, []string{"map[n:1]", "map[n:3]"}) {
			t.Errorf("%q arrived, want %q", got, []string{"map[n:1]", "map[n:3]"})
		}
	})
}

func TestProviderRefusesWhatItCannotRead(t *testing.T) {
	onMembersAndClients(t, func(t *testing.T, ctx context.Context, e ensemble) {
		s := e.SessionOf(e.instances[0])
		_, err := s.Txn(ctx, zk.OpCreate("/a/db", []byte("x"), zk.Parents), zk.OpCreate("/a/db/host", nil, 0),
			zk.OpCreate("/closed", nil, 0).WithACL(zk.ACL{Perm: zk.PermAll, Scheme: "digest", ID: zk.DigestID("a:b")}))
		must(t, err)
		for _, root := range []string{"/a", "/a/db"} {
			p, err := zkkoanf.Subtree(ctx, s, root)
			must(t, err)
			defer p.Close()
			if bad, ok := errors.AsType[*recipes.DecodeError](koanf.New(".").Load(p, nil)); !ok || bad.Path != "/a/db" {
				t.Errorf("%s: data beside children: %v, want a DecodeError at /a/db", root, bad)
			}
			wantErr(t, "subtree with a parser", koanf.New(".").Load(p, toml.Parser()), zk.ErrBadArguments)
			wantErr(t, "nil function", p.Watch(nil), zk.ErrBadArguments)
		}
		p, err := zkkoanf.Znode(ctx, s, "/a/db")
		must(t, err)
		defer p.Close()
		wantErr(t, "znode without a parser", koanf.New(".").Load(p, nil), zk.ErrBadArguments)
		_, err = zkkoanf.Subtree(ctx, s, "/closed")
		wantErr(t, "ACL", err, zk.ErrNoAuth)
		_, err = zkkoanf.SubtreeDelim(ctx, s, "/a", "")
		wantErr(t, "delimiter", err, zk.ErrBadArguments)
		_, err = zkkoanf.Znode(ctx, s, "relative")
		wantErr(t, "path", err, zk.ErrBadArguments)
		_, err = zkkoanf.Znode(ctx, nil, "/a")
		wantErr(t, "nil source", err, zk.ErrBadArguments)
	})
}

// The tree is as the watch saw it last, but the program has loaded something else.
func TestChangeThatIsUndoneAfterLoadArrives(t *testing.T) {
	onMembersAndClients(t, func(t *testing.T, ctx context.Context, e ensemble) {
		tree := recipes.NewTree(e.instances[1], "/")
		p, err := zkkoanf.Znode(ctx, e.instances[0], "/config")
		must(t, err)
		var got []string
		must(t, p.Watch(func(any, error) {
			time.Sleep(2 * time.Second)
			got = append(got, load(p, toml.Parser()))
			time.Sleep(2 * time.Second)
		}))
		for i, document := range []string{"n = 1", "n = 2", "n = 1"} {
			must(t, tree.Put(ctx, "/config", []byte(document)))
			time.Sleep(time.Duration(i+1) * time.Second)
		}
		time.Sleep(10 * time.Second)
		p.Close()
		if !slices.Equal(got, []string{"map[n:2]", "map[n:1]"}) {
			t.Errorf("%q arrived, want %q", got, []string{"map[n:2]", "map[n:1]"})
		}
	})
}

func TestKeysMergeWithDefaults(t *testing.T) {
	onMembersAndClients(t, func(t *testing.T, ctx context.Context, e ensemble) {
		for i, row := range []struct {
			delim  string
			znodes map[string]string
			want   string // "" for a DecodeError
		}{
			{".", map[string]string{"/db.host": "a"}, "map[db:map[host:a port:1]]"},
			{".", map[string]string{"/db.host": "a", "/db/port": "2"}, "map[db:map[host:a port:2]]"},
			{".", map[string]string{"/db.tls/ca.file": "a"}, "map[db:map[host:default port:1 tls:map[ca:map[file:a]]]]"},
			{".", map[string]string{"/db": ""}, "map[db:map[host:default port:1]]"},
			{"/", map[string]string{"/db/example.com": "a"}, "map[db:map[example.com:a host:default port:1]]"},
			{"::", map[string]string{"/db::host": "a"}, "map[db:map[host:a port:1]]"},
			{".", map[string]string{"/db.host": "a", "/db/host": "b"}, ""},
			{".", map[string]string{"/db.host": "a", "/db": "b"}, ""},
			{".", map[string]string{"/db.host": "a", "/db/host/name": "b"}, ""},
		} {
			root := fmt.Sprint("/config", i)
			for path, data := range row.znodes {
				_, err := e.SessionOf(e.instances[0]).Create(ctx, root+path, []byte(data), zk.Parents)
				must(t, err)
			}
			k := koanf.New(row.delim)
			must(t, k.Set("db", map[string]any{"host": "default", "port": 1}))
			p, err := zkkoanf.SubtreeDelim(ctx, e.instances[0], root, k.Delim())
			must(t, err)
			defer p.Close()
			err = k.Load(p, nil)
			_, refused := errors.AsType[*recipes.DecodeError](err)
			if got := fmt.Sprint(k.Raw()); refused != (row.want == "") || !refused && got != row.want {
				t.Errorf("%v: got %s, %v; want %q", row.znodes, got, err, row.want)
			}
		}
	})
}

func TestZnodeWithoutDataIsAKeyOnceItIsSet(t *testing.T) {
	onMembersAndClients(t, func(t *testing.T, ctx context.Context, e ensemble) {
		p, err := zkkoanf.Subtree(ctx, e.instances[0], "/config")
		must(t, err)
		defer p.Close()
		want, s := watch(t, p, nil), e.SessionOf(e.instances[1])
		_, err = s.Create(ctx, "/config/note", nil, zk.Parents)
		must(t, err)
		want()
		_, err = s.Set(ctx, "/config/note", nil, zk.AnyVersion)
		must(t, err)
		want("map[note:]")
	})
}

func TestReaderThatIsLockedOutIsTold(t *testing.T) {
	onMembersAndClients(t, func(t *testing.T, ctx context.Context, e ensemble) {
		s := e.SessionOf(e.instances[1])
		setACL := func(perm zk.Perm, paths ...string) {
			var ops []zk.Op // one transaction, because the reader reports each value that it loses
			for _, path := range paths {
				ops = append(ops, zk.OpSetACL(path, []zk.ACL{{Perm: perm | zk.PermAdmin, Scheme: "world", ID: "anyone"}}, zk.AnyVersion))
			}
			_, err := s.Txn(ctx, ops...)
			must(t, err)
			time.Sleep(time.Second)
		}
		_, err := s.Txn(ctx, zk.OpCreate("/config/db/host", []byte("n = 1"), zk.Parents),
			zk.OpCreate("/config/log", []byte("on"), 0), zk.OpCreate("/config/theirs", []byte("x"), 0))
		must(t, err)
		setACL(zk.PermWrite, "/config/theirs")
		subtree, err := zkkoanf.Subtree(ctx, e.instances[0], "/config")
		must(t, err)
		defer subtree.Close()
		znode, err := zkkoanf.Znode(ctx, e.instances[0], "/config/db/host")
		must(t, err)
		defer znode.Close()
		want := watch(t, subtree, nil)
		denied, all := "watch: "+zk.ErrNoAuth.Error(), "map[db.host:n = 1 log:on]"
		for _, row := range []struct {
			closed  []string
			subtree string
		}{
			{[]string{"/config"}, denied},
			{[]string{"/config/db", "/config/log"}, denied},
			{[]string{"/config/db/host"}, "map[log:on]"},
		} {
			setACL(zk.PermWrite, row.closed...)
			e.ExpireSessions(e.instances[0])
			want(row.subtree)
			if row.subtree == denied {
				wantErr(t, row.closed[0], koanf.New(".").Load(subtree, nil), zk.ErrNoAuth)
			} else {
				wantErr(t, "znode", koanf.New(".").Load(znode, toml.Parser()), zk.ErrNoAuth)
			}
			var open []zk.Op
			for _, path := range row.closed {
				open = append(open, zk.OpSetACL(path, zk.OpenACL(), zk.AnyVersion))
			}
			_, err = s.Txn(ctx, open...)
			must(t, err)
			if row.subtree == denied {
				want(all)
			}
		}
	})
}

// logLines passes on each line of a log.
type logLines chan string

func (l logLines) Write(line []byte) (int, error) {
	if strings.Contains(string(line), "koanf") {
		l <- string(line)
	}
	return len(line), nil
}

func TestNewReaderIsToldOfClosedZnodes(t *testing.T) {
	log := make(logLines, 100)
	cfg := zktest.Config{Base: zk.Config{Logger: slog.New(slog.NewTextHandler(log, nil))}}
	zktest.Run(t, 1, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		tree := recipes.NewTree(c.Member(0), "/")
		closed := zk.ACL{Perm: zk.PermWrite, Scheme: "world", ID: "anyone"}
		_, err := tree.Txn(ctx, zk.OpCreate("/a", nil, 0), zk.OpCreate("/a/db", nil, 0).WithACL(closed),
			zk.OpCreate("/b/db", nil, zk.Parents), zk.OpCreate("/b/db/host", []byte("x"), 0).WithACL(closed))
		must(t, err)
		for _, root := range []string{"/a", "/b"} {
			p, err := zkkoanf.Subtree(ctx, c.Member(0), root)
			wantErr(t, root, err, zk.ErrNoAuth)
			if err == nil {
				p.Close()
			}
		}

		must(t, tree.Put(ctx, "/b/log", []byte("on")))
		p, err := zkkoanf.Subtree(ctx, c.Member(0), "/b")
		must(t, err)
		defer p.Close()
		want := watch(t, p, nil)
		must(t, tree.Put(ctx, "/b/tls/ca", []byte("x")))
		want("map[log:on tls.ca:x]")
		must(t, tree.Delete(ctx, "/b/tls/ca", zk.AnyVersion))
		want("map[log:on]")
		if got := len(log); got != 1 || !strings.Contains(<-log, "/b/db") {
			t.Errorf("got %d warnings, want one that names /b/db", got)
		}

		must(t, tree.Delete(ctx, "/b/log", zk.AnyVersion))
		want("watch: " + zk.ErrNoAuth.Error())
		must(t, tree.Delete(ctx, "/b/db/host", zk.AnyVersion))
		want("map[]")
	})
}

func TestOnlyWhatKoanfReadsAsADurationLosesItsLineEnd(t *testing.T) {
	zktest.Run(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		tree := recipes.NewTree(c.Member(0), "/")
		for _, text := range []string{
			"30d", "1.5d", ".5d", "2.d", "-1d", "+1d12h", "1h1d", "5µs", "1000", "1e9", "106751d", "100000d23h59m59.999999999s",
			"d", ".d", "1dd", "1d2", "1.2.5d", "30D", "30 d", "30days", "3w", "c0ffee1d", "106752d", "1234567d",
		} {
			must(t, tree.Put(ctx, "/config/bare", []byte(text)))
			must(t, tree.Put(ctx, "/config/line", []byte(text+"\n")))
			p, err := zkkoanf.Subtree(ctx, c.Member(0), "/config")
			must(t, err)
			k := koanf.New(".")
			must(t, k.Load(p, nil))
			p.Close()
			want := text
			if k.Duration("bare") == 0 {
				want += "\n"
			}
			if got := k.String("line"); got != want {
				t.Errorf("%q is read as %q, want %q", text+"\n", got, want)
			}
		}
	})
}
