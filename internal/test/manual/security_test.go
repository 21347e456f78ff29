// SPDX-License-Identifier: Apache-2.0

package manual

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/admin"
	"github.com/zk/zk/discover"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/transport"
	"github.com/zk/zk/transport/httpport"
	"github.com/zk/zk/transport/memnet"
	"github.com/zk/zk/wire"
)

// This file runs the procedures of docs/SECURITY.md. Those with zkctl are in its own tests.

// service has three instances, on a network in memory.
type service struct {
	t        *testing.T
	ctx      context.Context
	network  *memnet.Network
	lasting  bool // whether a Dir outlives its instance
	insecure bool // Config.Insecure of the instances that start next
	dirs     [3]string
	members  [3]*zk.Member
}

// withService runs a test with and without lasting disks. The test must not lose the service's job.
func withService(t *testing.T, secret zk.Secret, test func(*testing.T, *service)) {
	testsize.SkipByDefault(t, "it restarts members with directories")
	for _, lasting := range []bool{true, false} {
		t.Run(fmt.Sprint("lasting=", lasting), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
				defer cancel()
				s := &service{t: t, ctx: ctx, network: memnet.New(1), lasting: lasting}
				s.startAll(secret)
				must(t, recipes.NewQueue[int](s.members[0], "/jobs").Put(ctx, 1))
				test(t, s)
				for _, m := range s.members {
					must(t, m.Ready(ctx))
				}
				job, err := recipes.NewQueue[int](s.members[0], "/jobs").Receive(ctx)
				must(t, err)
				must(t, job.Ack(ctx))
			})
		})
	}
}

func (s *service) open(addr, dir string, secret zk.Secret) *zk.Member {
	return rig.Open(s.t, zk.Config{
		Transport: s.network.Host(addr), Secret: secret, Insecure: s.insecure, Dir: dir, EphemeralDir: !s.lasting,
		Discover: discover.Names("127.0.0.1:1 127.0.0.1:2 127.0.0.1:3"), Logger: slog.New(slog.DiscardHandler),
	})
}

func (s *service) start(i int, secret zk.Secret) {
	if s.dirs[i] == "" || !s.lasting {
		s.dirs[i] = s.t.TempDir()
	}
	s.members[i] = s.open(fmt.Sprint("127.0.0.1:", i+1), s.dirs[i], secret)
}

func (s *service) startAll(secret zk.Secret) {
	for i := range s.members {
		s.start(i, secret)
	}
	for _, m := range s.members {
		must(s.t, m.Ready(s.ctx))
	}
}

func (s *service) stopAll() {
	for _, m := range s.members {
		ctx, cancel := context.WithTimeout(s.ctx, 30*time.Second)
		m.Shutdown(ctx) // the last has nobody to hand over to
		cancel()
	}
}

func (s *service) restartInTurn(secret zk.Secret) {
	for i := range s.members {
		must(s.t, s.members[i].Shutdown(s.ctx))
		s.start(i, secret)
		must(s.t, s.members[i].Ready(s.ctx))
	}
}

func (s *service) moveToEmptyDirs() {
	var backup bytes.Buffer
	_, err := s.members[0].Backup(s.ctx, &backup)
	must(s.t, err)
	s.stopAll()
	s.dirs = [3]string{}
	s.startAll(nil)
	must(s.t, s.members[0].Restore(s.ctx, &backup))
}

func (s *service) stores(text string) (found bool) {
	synctest.Wait()
	for _, dir := range s.dirs {
		must(s.t, filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
			content, _ := os.ReadFile(path) // a directory has none
			found = found || bytes.Contains(content, []byte(text))
			return err
		}))
	}
	return found
}

func TestSecretIsAdded(t *testing.T) {
	withService(t, nil, func(t *testing.T, s *service) {
		secret := transport.NewSecret()
		for _, s.insecure = range []bool{true, false} {
			s.restartInTurn(secret)
		}
		ctx, cancel := context.WithTimeout(s.ctx, 20*time.Second)
		defer cancel()
		if s.open("127.0.0.1:4", t.TempDir(), nil).Ready(ctx) == nil {
			t.Error("an instance without the secret has joined")
		}
	})
}

func TestRolloutOfFirstSecretStallsAndIsTakenBack(t *testing.T) {
	withService(t, nil, func(t *testing.T, s *service) {
		must(t, s.members[0].Shutdown(s.ctx))
		s.start(0, transport.NewSecret())
		ctx, cancel := context.WithTimeout(s.ctx, 20*time.Second)
		defer cancel()
		if s.members[0].Ready(ctx) == nil {
			t.Error("the only instance with a secret is ready")
		}
		s.members[0].Close()
		s.start(0, nil)
	})
}

// Joined halts the rollout only where going on would lose the data.
func TestRolloutOfFirstSecretThatWaitsForJoinedKeepsTheData(t *testing.T) {
	withService(t, nil, func(t *testing.T, s *service) {
		secret := transport.NewSecret()
		time.Sleep(2 * time.Second) // the members store their ensemble's ID
		for i := range s.members {
			must(t, s.members[i].Shutdown(s.ctx))
			s.start(i, secret)
			time.Sleep(20 * time.Second)
			if err := s.members[i].Joined(); (err == nil) != s.lasting {
				t.Fatalf("got %v, want the instance to have joined: %v", err, s.lasting)
			}
			if !s.lasting {
				s.members[i].Close()
				s.start(i, nil)
				return
			}
		}
	})
}

func TestLeakedSecretIsShutOut(t *testing.T) {
	old, next := transport.NewSecret(), transport.NewSecret()
	withService(t, old, func(t *testing.T, s *service) {
		former := s.open("127.0.0.1:4", t.TempDir(), old)
		must(t, former.Ready(s.ctx))
		removeOthers := func() {
			list, err := s.members[0].Members(s.ctx)
			must(t, err)
			for _, listed := range list {
				if !slices.ContainsFunc(s.members[:], func(m *zk.Member) bool { return m.ID() == listed.ID }) {
					must(t, s.members[0].RemoveMember(s.ctx, listed.ID))
				}
			}
		}
		removeOthers()
		s.restartInTurn(old + " " + next)
		s.restartInTurn(next)
		removeOthers()

		former.Close()
		ctx, cancel := context.WithTimeout(s.ctx, 20*time.Second)
		defer cancel()
		if s.open("127.0.0.1:4", t.TempDir(), old).Ready(ctx) == nil {
			t.Error("an instance with the old secret has joined")
		}
	})
}

func TestCAIsReplacedWhileConnectionsStay(t *testing.T) {
	testsize.SkipByDefault(t, "TLSFunc reloads only once a second")
	t.Parallel()
	old, next := transport.NewSecret(), transport.NewSecret() // each stands for a CA
	config := func(signer, trusted transport.Secret) *tls.Config {
		cfg, err := signer.Config("a")
		must(t, err)
		roots, err := trusted.Config("a")
		must(t, err)
		cfg.RootCAs = roots.RootCAs
		return cfg
	}
	var wanted, loaded atomic.Pointer[tls.Config]
	wanted.Store(config(old, old))
	tr, err := transport.TLSFunc("127.0.0.1:0", func() (*tls.Config, error) {
		loaded.Store(wanted.Load())
		return loaded.Load(), nil
	})
	must(t, err)
	defer tr.Close()
	var conns []io.Writer
	var peers []*transport.Transport
	for _, step := range []*tls.Config{config(old, old+" "+next), config(next, old+" "+next), config(next, next)} {
		behind, err := transport.TLS("127.0.0.1:0", wanted.Swap(step))
		must(t, err)
		defer behind.Close()
		testkit.Poll(50*time.Millisecond, time.Minute)(t, "the reload", func() bool {
			tr.Certificates(t.Context())
			return loaded.Load() == step
		})
		conn, err := tr.Dial(t.Context(), behind.Addr())
		must(t, err)
		conns, peers = append(conns, conn), append(peers, behind)
	}
	for i, conn := range conns {
		_, err := conn.Write([]byte{1})
		must(t, err)
		accepted, err := peers[i].Accept()
		must(t, err)
		_, err = accepted.Read(make([]byte, 1))
		must(t, err)
	}
	if _, err := tr.Dial(t.Context(), peers[1].Addr()); err == nil {
		t.Error("a certificate of the old CA is accepted on a new connection")
	}
}

func TestDeletedDataIsErased(t *testing.T) {
	const address = "ada@example.com"
	withService(t, nil, func(t *testing.T, s *service) {
		m := s.members[0]
		cursor, q := m.Applied(), recipes.NewQueue[string](m, "/mail")
		must(t, q.Put(s.ctx, address))
		_, err := q.Purge(s.ctx, recipes.JobWaiting)
		must(t, err)
		for _, m := range s.members {
			must(t, m.Compact(s.ctx))
		}
		inFeed := func() bool {
			feed, err := rig.Session(t, s.ctx, s.members[0]).Feed(s.ctx, "/mail", zk.FeedOptions{After: cursor})
			if err != nil {
				rig.Wants(t, err, zk.ErrCompacted)
				return false
			}
			defer feed.Close()
			return slices.ContainsFunc((<-feed.Updates()).Changes, func(c zk.Change) bool { return strings.Contains(string(c.Data), address) })
		}
		if stored, fed := s.stores(address), inFeed(); !stored || !fed {
			t.Errorf("the deleted job is in Dir: %v, and in the feed: %v; the page says both", stored, fed)
		}
		s.moveToEmptyDirs()
		if stored, fed := s.stores(address), inFeed(); stored || fed {
			t.Errorf("the erased job is in Dir: %v, and in the feed: %v; want neither", stored, fed)
		}
	})
}

func TestLogQuotesDataOnlyInErrors(t *testing.T) {
	for _, drop := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			var log logBuffer
			options := &slog.HandlerOptions{Level: slog.LevelDebug, ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
				if drop && a.Key == "err" {
					return slog.Attr{}
				}
				return a
			}}
			ctx, m, _ := rig.Single(t, zk.Config{Logger: slog.New(slog.NewTextHandler(&log, options))})
			for _, date := range []string{"1984-03-07", "1985-03-07T00:00:00Z", "1986-03-07T00:00:00Z"} {
				must(t, recipes.NewQueue[string](m, "/born").Put(ctx, date))
			}
			ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
			defer cancel()
			recipes.NewQueue[time.Time](m, "/born").Work(ctx, 1, recipes.Retry[time.Time]{}, func(_ context.Context, job *recipes.Message[time.Time]) error {
				if job.Value.Year() == 1986 {
					panic(job.Value)
				}
				return fmt.Errorf("nobody was born on %v", job.Value)
			})
			for _, date := range []string{"1984-03-07", "1985-03-07", "1986-03-07"} {
				if got := strings.Contains(log.String(), date); got == drop {
					t.Errorf("the log has %s: %v, want %v\n%s", date, got, !drop, &log)
				}
			}
		})
	}
}

func TestSlogHidesSecrets(t *testing.T) {
	const secret = transport.Secret("hush")
	auth, port := []zk.Auth{rig.Auth("digest", "hush")}, &httpport.Port{Secret: secret, ClientSecret: secret}
	var log bytes.Buffer
	for _, h := range []slog.Handler{slog.NewTextHandler(&log, nil), slog.NewJSONHandler(&log, nil)} {
		log.Reset()
		for _, v := range []any{
			secret, port, zk.Config{ID: "shown", Secret: secret, Auth: auth, SuperDigest: "hush", Now: time.Now},
			&zk.Config{Secret: port}, wire.ClientConfig{Auth: auth, Password: []byte("hush")},
			httpport.Dialer{Secret: secret},
		} {
			slog.New(h).Info("starting", "with", v)
		}
		has := func(text string) bool { return strings.Contains(log.String(), text) }
		if slices.ContainsFunc([]string{"hush", "104 117", "aHVza", "ERROR", "panic"}, has) || !has("shown") {
			t.Errorf("got %s, want the id, and the secret in no encoding", &log)
		}
	}
}

func TestFmtHidesSecrets(t *testing.T) {
	const secret = transport.Secret("hush")
	auth := []zk.Auth{rig.Auth("digest", "hush")}
	cfg := zk.Config{ID: "shown", Secret: secret, Auth: auth, SuperDigest: "hush"}
	client := wire.ClientConfig{Chroot: "shown", Auth: auth, Password: []byte("hush")}
	port := &httpport.Port{Secret: secret, ClientSecret: secret}
	for _, v := range []any{secret, new(secret), cfg, &cfg, client, &client, port, zk.Config{Secret: port}} {
		for _, nested := range []any{v, []any{v}, map[int]any{1: v}, &struct{ Field any }{v}} {
			for _, verb := range strings.Fields("v +v #v s q x X d c U t e 20.3s") {
				got := fmt.Sprintf("%"+verb, nested)
				has := func(text string) bool { return strings.Contains(strings.ToLower(got), text) }
				if slices.ContainsFunc([]string{"hus", "104 117", "6875", "0x68,", "h u", "panic"}, has) || !has("redacted") {
					t.Errorf("%%%s of %T in %T: got %s, want the credentials redacted", verb, v, nested, got)
				}
			}
		}
	}
	if got := fmt.Sprint(cfg, client); strings.Count(got, "shown") != 2 {
		t.Errorf("got %s, want the other fields of both", got)
	}
}

func TestStreamOutlivesLoginButNotACLOrServer(t *testing.T) {
	alice := []zk.Auth{rig.Auth("sasl", "alice")}
	ctx, m, _ := rig.Single(t, zk.Config{})
	s := rig.SessionAs(t, ctx, m, rig.Auth("sasl", "app"))
	var withdrawn atomic.Bool
	server := httptest.NewServer(&admin.Handler{Member: m, Auth: func(*http.Request) (admin.Caller, error) {
		if withdrawn.Load() {
			return admin.Caller{}, zk.ErrAuthFailed
		}
		return admin.Caller{Auth: alice}, nil
	}})
	defer server.Close()
	for _, path := range []string{"/a", "/b"} {
		rig.CreateWithACL(t, ctx, s, path, append(zk.CreatorACL(), zk.ACL{Perm: zk.PermRead, Scheme: "sasl", ID: "alice"})...)
	}
	r, err := http.NewRequestWithContext(ctx, "GET", server.URL+"/api/v1/watch/?data", nil)
	must(t, err)
	stream, err := server.Client().Do(r)
	must(t, err)
	defer stream.Body.Close()
	withdrawn.Store(true)
	rig.DoAll(t, ctx, s, zk.OpSetACL("/a", zk.CreatorACL(), zk.AnyVersion),
		zk.OpSet("/a", []byte("hidden"), zk.AnyVersion), zk.OpSet("/b", []byte("shown"), zk.AnyVersion))
	for events := bufio.NewScanner(stream.Body); !strings.Contains(events.Text(), "shown"); {
		if !events.Scan() || strings.Contains(events.Text(), "hidden") {
			t.Fatalf("got %q, %v, want only the data of /b", events.Text(), events.Err())
		}
	}
	must(t, server.Config.Shutdown(ctx))
	_, err = io.Copy(io.Discard, stream.Body)
	must(t, err)
}
