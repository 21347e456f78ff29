// SPDX-License-Identifier: Apache-2.0

package zkcertmagic_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/caddyserver/certmagic"

	"github.com/zk/zk"
	"github.com/zk/zk/integrations/zkcertmagic"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testkit/adaptertest"
)

const root = "/app/certs"

var must, wantErr = testkit.Must, adaptertest.WantErr

// pair is two instances that share a storage.
type pair struct {
	*adaptertest.Ensemble
	src  zk.SessionSource // of a
	a, b *zkcertmagic.Storage
}

// withPair runs fn with a on member 0, and then with a on a client of it. b is on
// member 1.
func withPair(t *testing.T, fn func(t *testing.T, ctx context.Context, p pair)) {
	adaptertest.Run(t, 3, func(e *adaptertest.Ensemble) {
		src := e.Instance("a", 0)
		fn(e.T, e.Ctx, pair{e, src, zkcertmagic.New(src, root), zkcertmagic.New(e.Member(1), root)})
	})
}

func TestAnyKeyRoundTrips(t *testing.T) {
	keys := []string{
		".", "..", "../up", "a", "a/b", "a//b", "a/", "/a", "A", "a%2Fb", "a%", "a b", "a+b", "*.example.com", "😀/bücher",
		"\x00\n\xff", "zookeeper/quota", "locks", "key-a", strings.Repeat("long/", 1000) + "key",
	}
	for b := range 256 {
		keys = append(keys, "bytes/"+string([]byte{byte(b), '!'}))
	}
	keys = append(keys, "") // last, because it is also the top directory
	withPair(t, func(t *testing.T, ctx context.Context, p pair) {
		for _, key := range keys {
			must(t, p.a.Store(ctx, key, []byte("old")))
			must(t, p.b.Store(ctx, key, []byte(key)))
		}
		listed, err := p.a.List(ctx, "", true)
		must(t, err)
		for _, key := range keys {
			value, err := p.a.Load(ctx, key)
			info, statErr := p.a.Stat(ctx, key)
			if err != nil || string(value) != key || statErr != nil || key != "" && !slices.Contains(listed, key) ||
				info.Key != key || !info.IsTerminal || info.Size != int64(len(key)) || time.Since(info.Modified).Abs() > time.Minute {
				t.Errorf("%q: loaded %q, %v; %+v, %v; listed %t; want the key as the value of a listed, terminal, recent entry of that size", key, value, err, info, statErr, slices.Contains(listed, key))
			}
		}
		must(t, p.a.Delete(ctx, ""))
		if listed, err := p.b.List(ctx, "", true); !errors.Is(err, fs.ErrNotExist) || p.b.Exists(ctx, "") {
			t.Errorf("after deleting all: %q, %v; want fs.ErrNotExist and no root", listed, err)
		}
	})
}

func TestDirectoriesAreThoseOfFileStorage(t *testing.T) {
	withPair(t, func(t *testing.T, ctx context.Context, p pair) {
		files := &certmagic.FileStorage{Path: t.TempDir()}
		describe := func(s certmagic.Storage, key string) string {
			flat, _ := s.List(ctx, key, false)
			deep, _ := s.List(ctx, key, true)
			slices.Sort(deep)
			info, err := s.Stat(ctx, key)
			return fmt.Sprint(flat, deep, s.Exists(ctx, key), info.IsTerminal, errors.Is(err, fs.ErrNotExist))
		}
		for _, key := range []string{"a/b/c", "a/b/d/e", "a/b.txt", "a/bb/c", "a.txt", "ab/c"} {
			must(t, errors.Join(files.Store(ctx, key, nil), p.a.Store(ctx, key, nil)))
		}
		for _, deleted := range []string{"missing", "a/b/d", "a/b", "a.txt", "a"} {
			must(t, errors.Join(files.Delete(ctx, deleted), p.a.Delete(ctx, deleted)))
			for _, key := range []string{"", "a", "a/b", "a/b/c", "a/b/d", "a/bb", "a.txt", "ab", "b"} {
				if got, want := describe(p.b, key), describe(files, key); got != want {
					t.Errorf("%q after deleting %q: %s, want %s", key, deleted, got, want)
				}
			}
		}
	})
}

func TestEmptyStorageAndBadInput(t *testing.T) {
	withPair(t, func(t *testing.T, ctx context.Context, p pair) {
		_, err := p.a.Load(ctx, "a")
		wantErr(t, "load", err, fs.ErrNotExist)
		_, err = p.a.List(ctx, "a", true)
		wantErr(t, "list", err, fs.ErrNotExist)
		must(t, p.a.Delete(ctx, "a"))
		must(t, p.a.Store(ctx, "largest", make([]byte, 1<<20)))
		wantErr(t, "large value", p.a.Store(ctx, "a", make([]byte, 1<<20+1)), zk.ErrTooLarge)
		wantErr(t, "long key", p.a.Store(ctx, strings.Repeat("a", 1<<14), nil), zk.ErrBadArguments)
		wantErr(t, "path", zkcertmagic.New(p.src, "/a/../b").Store(ctx, "a", nil), zk.ErrBadArguments)
		wantErr(t, "nil source", zkcertmagic.New(nil, root).Lock(ctx, "a"), zk.ErrBadArguments)
	})
}

// An instance that cannot know must not answer that there is no certificate.
func TestLoadWaitsForQuorum(t *testing.T) {
	withPair(t, func(t *testing.T, ctx context.Context, p pair) {
		must(t, p.a.Store(ctx, "other", nil))
		p.Isolate(0)
		must(t, p.b.Store(ctx, "key", []byte("new")))
		var reads sync.WaitGroup
		reads.Go(func() {
			if value, err := p.a.Load(ctx, "key"); string(value) != "new" || err != nil {
				t.Errorf("loaded %q, %v; want %q", value, err, "new")
			}
		})
		reads.Go(func() {
			if !p.a.Exists(ctx, "key") {
				t.Error("the key does not exist")
			}
		})
		reads.Go(func() {
			if err := p.a.Store(ctx, "other", nil); err != nil {
				t.Error(err)
			}
		})
		time.Sleep(time.Minute) // the session expires
		p.Heal()
		reads.Wait()
	})
}

func TestOtherSessionsAreShutOut(t *testing.T) {
	withPair(t, func(t *testing.T, ctx context.Context, p pair) {
		must(t, p.a.Lock(ctx, "first")) // creates the root
		must(t, p.a.Store(ctx, "site.key", []byte("private")))
		for _, cred := range [][]zk.Auth{nil, {{Scheme: "digest", Cred: []byte("certs:wrong")}}} {
			s, err := p.Member(2).NewSession(ctx, zk.SessionConfig{Auth: cred})
			must(t, err)
			_, _, err = s.Get(ctx, root+"/key-site.key")
			wantErr(t, "get", err, zk.ErrNoAuth)
			_, _, err = s.Children(ctx, root)
			wantErr(t, "children", err, zk.ErrNoAuth)
			_, err = s.Set(ctx, root+"/key-site.key", nil, zk.AnyVersion)
			wantErr(t, "set", err, zk.ErrNoAuth)
			_, err = s.Create(ctx, root+"/key-other.key", nil, zk.Persistent)
			wantErr(t, "create", err, zk.ErrNoAuth)
			wantErr(t, "delete", s.DeleteTree(ctx, "/app"), zk.ErrNoAuth)
			wantErr(t, "delete lock", s.DeleteTree(ctx, root+"/locks/first.lock"), zk.ErrNoAuth)
			_, err = zkcertmagic.New(s, root).Load(ctx, "site.key")
			wantErr(t, "load", err, zk.ErrNoAuth)
			_, err = s.Create(ctx, "/app/beside-", nil, zk.Sequential)
			must(t, err)
		}
		var backup bytes.Buffer
		_, err := p.Member(0).Backup(ctx, &backup)
		if err != nil || !bytes.Contains(backup.Bytes(), []byte("private")) {
			t.Errorf("the guide says that backups have the keys: %v", err)
		}
	})
}

func TestNoKeyIsStoredWithoutACL(t *testing.T) {
	withPair(t, func(t *testing.T, ctx context.Context, p pair) {
		anonymous, err := p.Member(2).NewSession(ctx, zk.SessionConfig{})
		must(t, err)
		open := zkcertmagic.New(anonymous, root)
		err = open.Store(ctx, "site.key", []byte("private"))
		if !errors.Is(err, zk.ErrInvalidACL) || !strings.Contains(err.Error(), "set Auth") {
			t.Errorf("store: %v, want ErrInvalidACL with %q", err, "set Auth")
		}
		wantErr(t, "lock", open.Lock(ctx, "a"), zk.ErrInvalidACL)

		_, err = anonymous.Create(ctx, root+"/key-site.key", nil, zk.Parents)
		must(t, err)
		wantErr(t, "overwrite", open.Store(ctx, "site.key", []byte("private")), zk.ErrInvalidACL)
		must(t, p.a.Store(ctx, "site.key", []byte("private")))
		_, _, err = anonymous.Get(ctx, root+"/key-site.key", zk.Linearizable)
		wantErr(t, "get of a znode that was open", err, zk.ErrNoAuth)
	})
}

// The steps of the guide: both identities, new ACLs, and then the new one alone.
func TestPasswordCanBeChanged(t *testing.T) {
	withPair(t, func(t *testing.T, ctx context.Context, p pair) {
		session := func(passwords ...string) *zk.Session {
			var auth []zk.Auth
			for _, password := range passwords {
				auth = append(auth, zk.Auth{Scheme: "digest", Cred: []byte("certs:" + password)})
			}
			s, err := p.Member(2).NewSession(ctx, zk.SessionConfig{Auth: auth})
			must(t, err)
			return s
		}
		old := zkcertmagic.New(session("old"), root)
		must(t, localConfig(t, old, func() {}).ObtainCertSync(ctx, "a.test"))
		both := session("old", "new")
		for paths := []string{root}; len(paths) > 0; paths = paths[1:] {
			children, _, err := both.Children(ctx, paths[0])
			must(t, err)
			for _, name := range children {
				paths = append(paths, paths[0]+"/"+name)
			}
			_, err = both.SetACL(ctx, paths[0], []zk.ACL{{Perm: zk.PermAll, Scheme: "digest", ID: zk.DigestID("certs:new")}}, zk.AnyVersion)
			must(t, err)
		}
		must(t, localConfig(t, zkcertmagic.New(session("new"), root), func() {}).RenewCertSync(ctx, "a.test", true))
		_, err := old.Load(ctx, "certificates/local/a.test/a.test.key")
		wantErr(t, "load with the old password", err, zk.ErrNoAuth)
	})
}
