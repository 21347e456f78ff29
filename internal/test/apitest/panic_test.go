// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/zk/zk"
	"github.com/zk/zk/admin"
	"github.com/zk/zk/discover"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/transport"
	"github.com/zk/zk/wire"
	"github.com/zk/zk/zktest"
)

const (
	panicCaseEnv = "ZK_TEST_PANIC_CASE"
	buggyFrame   = "apitest.buggy" // in a stack trace
)

func buggy() error     { panic("a bug") }
func buggyExit() error { runtime.Goexit(); return nil }

// buggyPlugin implements the interfaces that a program can give to zk.
type buggyPlugin struct {
	raft.LogStore
	zk.Transport
}

func (buggyPlugin) Encode(s string) ([]byte, error)              { return []byte(s), nil }
func (buggyPlugin) Decode([]byte) (string, error)                { return "", buggy() }
func (buggyPlugin) Next(t time.Time) time.Time                   { buggy(); return t }
func (buggyPlugin) Session(context.Context) (*zk.Session, error) { return nil, buggy() }
func (buggyPlugin) Write([]byte) (int, error)                    { return 0, buggy() }
func (buggyPlugin) Read([]byte) (int, error)                     { return 0, buggy() }
func (buggyPlugin) StoreLogs([]*raft.Log) error                  { return buggy() }
func (buggyPlugin) Accept() (net.Conn, error)                    { return nil, buggy() }

type buggyEncoder struct{ recipes.JSON[string] }

func (buggyEncoder) Encode(string) ([]byte, error) { return nil, buggy() }

type buggyStableStore struct{ raft.StableStore }

func (buggyStableStore) Get([]byte) ([]byte, error) { return nil, buggy() }

// panicHost is the program in which a case runs. Its log goes to stderr.
type panicHost struct {
	t      *testing.T
	ctx    context.Context
	log    *slog.Logger
	logged chan struct{} // receives when the log has the stack
}

func (h *panicHost) Write(line []byte) (int, error) {
	n, err := os.Stderr.Write(line)
	if bytes.Contains(line, []byte(buggyFrame)) {
		h.logged <- struct{}{}
	}
	return n, err
}

// open opens a member. It logs what Open returns, as a program would.
func (h *panicHost) open(cfg zk.Config) *zk.Member {
	cfg.Logger = h.log
	m, err := zk.Open(h.ctx, cfg)
	if err != nil {
		h.log.Error("open", "err", err)
		runtime.Goexit()
	}
	return m
}

func (h *panicHost) member() *zk.Member   { return h.open(zk.Config{}) }
func (h *panicHost) session() *zk.Session { return rig.Session(h.t, h.ctx, h.member()) }

// withHooks does everything that calls a hook.
func (h *panicHost) withHooks(hooks zk.Hooks) {
	m := h.open(zk.Config{Hooks: hooks, WatchBuffer: 1})
	s, err := m.NewSession(h.ctx, zk.SessionConfig{})
	if err != nil {
		return
	}
	s.Watch(h.ctx, "/", zk.WatchSubtree)
	if hooks.SlowApply != nil {
		s.WatchFunc(h.ctx, "/", zk.WatchSubtree, func(zk.Event) { time.Sleep(200 * time.Millisecond) })
	}
	for range 10 {
		s.Create(h.ctx, "/a", nil, zk.Sequential)
	}
	m.Compact(h.ctx)
	s.Close()
}

func (h *panicHost) watchFunc(s *zk.Session) {
	must(h.t, s.WatchFunc(h.ctx, "/", zk.WatchSubtree, func(zk.Event) { buggy() }))
	s.Create(h.ctx, "/a", nil, zk.Persistent)
}

func (h *panicHost) tcp() *transport.Transport {
	tr, err := transport.TCP("127.0.0.1:0")
	must(h.t, err)
	return tr
}

// queue returns a queue with one job.
func (h *panicHost) queue(codec recipes.Codec[string]) *recipes.Queue[string] {
	q := &recipes.Queue[string]{Session: h.member(), Path: "/jobs", Codec: codec}
	must(h.t, q.Put(h.ctx, "job"))
	return q
}

func (h *panicHost) work(q *recipes.Queue[string], dead recipes.Codec[string], do func() error) {
	var retry recipes.Retry[string]
	if dead != nil {
		retry = recipes.Retry[string]{Times: 1, Failed: &recipes.Queue[string]{Path: "/dead", Codec: dead}}
	}
	q.Work(h.ctx, 2, retry, func(context.Context, *recipes.Message[string]) error { return do() })
}

func (h *panicHost) cron(ctx context.Context, schedule recipes.Schedule, job func() error) {
	recipes.NewCron(h.member(), "/cron", schedule).Run(ctx, func(context.Context, *recipes.Tick) error { return job() })
}

// value returns a value that has been written.
func (h *panicHost) value(codec recipes.Codec[string]) *recipes.Value[string] {
	v := &recipes.Value[string]{Session: h.member(), Path: "/value", Codec: codec}
	must(h.t, v.Set(h.ctx, "text"))
	return v
}

func (h *panicHost) partitioner() *recipes.Partitioner {
	p := recipes.NewPartitioner(h.member(), "/shards", "me", []string{"a"})
	p.Quiet = time.Millisecond
	return p
}

// ownShard returns a partitioner that holds its shard.
func (h *panicHost) ownShard() *recipes.Partitioner {
	p, owned := h.partitioner(), make(chan struct{})
	go p.Run(h.ctx, func(context.Context, string, *recipes.Held) error { close(owned); return nil })
	<-owned
	return p
}

func (h *panicHost) provider(pick recipes.Strategy[string]) *recipes.Provider[string] {
	r := recipes.NewRegistry[string](h.member(), "/services")
	_, err := r.Offer(h.ctx, "web", "127.0.0.1:1", "")
	must(h.t, err)
	return r.Provider("web", pick)
}

// panicOutcome is what a panic of a user's function does to its program.
type panicOutcome string

const (
	passedOn  panicOutcome = "passed on" // the program crashes unless it recovers
	contained panicOutcome = "contained" // zk logs or returns it, and the program continues
	eitherWay panicOutcome = "either"    // under the state machine it stops the member; elsewhere it is passed on
)

// panicCases has a row for each place where zk calls a user's function.
func panicCases(h *panicHost) map[panicOutcome]map[string]func() {
	ctx, soon := h.ctx, recipes.Every(time.Second)
	inContext := func(context.Context) error { return buggy() }
	withHeld := func(context.Context, *recipes.Held) error { return buggy() }
	withShard := func(context.Context, string, *recipes.Held) error { return buggy() }
	validator := func(string) error { return buggy() }
	addrs := func(context.Context) ([]string, error) { return nil, buggy() }
	dial := func(context.Context, string) (net.Conn, error) { return nil, buggy() }
	fail := func() error { return os.ErrInvalid }
	return map[panicOutcome]map[string]func(){
		contained: {
			"Work":                       func() { h.work(h.queue(nil), nil, buggy) },
			"Work with Goexit":           func() { h.work(h.queue(nil), nil, buggyExit) },
			"Work with dead letters":     func() { h.work(h.queue(nil), recipes.JSON[string]{}, buggy) },
			"Work's codec":               func() { h.work(h.queue(buggyPlugin{}), nil, fail) },
			"Work's codec, dead letters": func() { h.work(h.queue(buggyPlugin{}), recipes.JSON[string]{}, fail) },
			"dead-letter queue's codec":  func() { h.work(h.queue(nil), buggyEncoder{}, fail) },
			"ShardedQueue.Work": func() {
				q := recipes.NewShardedQueue[string](h.member(), "/jobs")
				must(h.t, q.Put(ctx, "job"))
				q.Work(ctx, 1, recipes.Retry[string]{}, func(context.Context, *recipes.Message[string]) error {
					return buggy()
				})
			},
			"Cron":             func() { h.cron(ctx, soon, buggy) },
			"Cron with Goexit": func() { h.cron(ctx, soon, buggyExit) },
			"Cron in a shutdown": func() {
				ctx, stop := context.WithCancel(ctx)
				h.cron(ctx, soon, func() error { stop(); return buggy() })
			},
			"Cron without its leadership": func() {
				recipes.NewCron(h.session(), "/cron", soon).Run(ctx, func(_ context.Context, tick *recipes.Tick) error {
					tick.Session().Close()
					return buggy()
				})
			},
			"Partitioner.Run with Goexit": func() {
				h.partitioner().Run(ctx, func(context.Context, string, *recipes.Held) error { return buggyExit() })
			},
			"Live's codec": func() {
				_, err := h.value(buggyPlugin{}).Live(ctx)
				h.log.Error("live", "err", err)
			},
			"Live's validator": func() {
				v := h.value(nil)
				_, err := v.Live(ctx)
				must(h.t, err)
				v.ValidateWith(validator)
				must(h.t, recipes.NewValue[string](v.Session, v.Path).Set(ctx, "other"))
			},
			"Storage.Log": func() {
				h.open(zk.Config{Storage: zk.Storage{Log: buggyPlugin{LogStore: raft.NewInmemStore()}, Stable: raft.NewInmemStore()}})
			},
			"Storage.Stable": func() {
				h.open(zk.Config{Storage: zk.Storage{Log: raft.NewInmemStore(), Stable: buggyStableStore{}}})
			},
			"wire.Server's TLS": func() {
				l, err := net.Listen("tcp", "127.0.0.1:0")
				must(h.t, err)
				certificate := func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return nil, buggy() }
				go (&wire.Server{Member: h.member(), Logger: h.log, TLS: &tls.Config{GetCertificate: certificate}}).ServeTLS(l)
				tls.Dial("tcp", l.Addr().String(), &tls.Config{ServerName: "localhost"})
			},
		},
		eitherWay: {
			"WatchFunc": func() { h.watchFunc(h.session()) },
			"SessionConfig.Events": func() {
				s, err := h.member().NewSession(ctx, zk.SessionConfig{Events: func(zk.Event) { buggy() }})
				must(h.t, err)
				must(h.t, s.Listener().AddWatch("/", true))
				s.Create(ctx, "/a", nil, zk.Persistent)
			},
			"Hooks.SessionOpened":  func() { h.withHooks(zk.Hooks{SessionOpened: func(zk.SessionInfo) { buggy() }}) },
			"Hooks.SessionEnded":   func() { h.withHooks(zk.Hooks{SessionEnded: func(zk.SessionInfo) { buggy() }}) },
			"Hooks.WatchOverflow":  func() { h.withHooks(zk.Hooks{WatchOverflow: func(string, zk.SessionID) { buggy() }}) },
			"Hooks.SlowApply":      func() { h.withHooks(zk.Hooks{SlowApply: func(time.Duration, zk.Zxid) { buggy() }}) },
			"Hooks.OpDone":         func() { h.withHooks(zk.Hooks{OpDone: func(zk.OpInfo) { buggy() }}) },
			"Hooks.MembersChanged": func() { h.withHooks(zk.Hooks{MembersChanged: func([]zk.Peer) { buggy() }}) },
			"Hooks.RoleChanged":    func() { h.withHooks(zk.Hooks{RoleChanged: func(zk.RoleInfo) { buggy() }}) },
			"Hooks.SnapshotDone":   func() { h.withHooks(zk.Hooks{SnapshotDone: func(zk.SnapshotInfo) { buggy() }}) },
		},
		passedOn: {
			"Partitioner.Run": func() { h.partitioner().Run(ctx, withShard) },
			"Partitioner.Do":  func() { h.ownShard().Do(ctx, "key", withShard) },
			"Partitioner.Route": func() {
				h.ownShard().Route(ctx, "key", func(context.Context, recipes.Owner) error { return buggy() })
			},
			"Partitioner.Assign": func() {
				p := h.partitioner()
				p.Assign = func(_, _ []string) map[string]string { buggy(); return nil }
				p.Run(ctx, func(context.Context, string, *recipes.Held) error { return nil })
			},
			"Cron.Schedule":    func() { h.cron(ctx, buggyPlugin{}, fail) },
			"Again":            func() { recipes.Again(ctx, inContext) },
			"Do":               func() { recipes.Do(ctx, recipes.NewLock(h.member(), "/l").Acquire, withHeld) },
			"Lock.Do":          func() { recipes.NewLock(h.member(), "/l").Do(ctx, withHeld) },
			"Barrier.Do":       func() { recipes.NewBarrier(h.member(), "/b").Do(ctx, inContext) },
			"DoubleBarrier.Do": func() { recipes.NewDoubleBarrier(h.member(), "/b", 1).Do(ctx, inContext) },
			"Election.Run": func() {
				recipes.NewElection(h.member(), "/e").Run(ctx, nil, func(context.Context, *recipes.Leadership) error {
					return buggy()
				})
			},
			"Atomically":      func() { recipes.Atomically(ctx, h.member(), func(*recipes.Tx) error { return buggy() }) },
			"Value.Update":    func() { h.value(nil).Update(ctx, func(s string) (string, error) { return s, buggy() }) },
			"Value validator": func() { h.value(nil).ValidateWith(validator).Set(ctx, "other") },
			"Value codec":     func() { h.value(buggyPlugin{}).Get(ctx) },
			"Receive's codec": func() { h.queue(buggyPlugin{}).Receive(ctx) },
			"Put's codec":     func() { h.queue(buggyEncoder{}) },
			"Cache.Filter": func() {
				c := &recipes.Cache{Session: h.value(nil).Session, Root: "/", Filter: func(string) bool { return buggy() == nil }}
				must(h.t, c.Start(ctx))
				c.Get("/value")
			},
			"Step.Ops": func() {
				ops := func(context.Context, *zk.Session) ([]zk.Op, error) { return nil, buggy() }
				recipes.Migrate(ctx, h.member(), "/app", recipes.Step{Name: "one", Ops: ops})
			},
			"Rule.Check": func() {
				rule := recipes.Rule{Pattern: "/a", Check: func(string, []byte) error { return buggy() }}
				(&recipes.Schema{Rules: []recipes.Rule{rule}}).On(h.session()).Create(ctx, "/a", nil, zk.Persistent)
			},
			"Strategy": func() { h.provider(func([]recipes.Instance[string]) int { buggy(); return 0 }).Pick(ctx) },
			"Provider.Do": func() {
				h.provider(nil).Do(ctx, func(context.Context, recipes.Instance[string]) error { return buggy() })
			},
			"SessionSource": func() { recipes.NewCounter(buggyPlugin{}, "/n").Add(ctx, 1) },
			"Session.View":  func() { h.session().View(ctx, func(*zk.View) error { return buggy() }) },
			"Member.View":   func() { h.member().View(ctx, func(*zk.View) error { return buggy() }) },
			"Preceding": func() {
				s := h.session()
				rig.Create(h.t, ctx, s, "/a", zk.Sequential)
				s.Preceding(ctx, rig.Create(h.t, ctx, s, "/a", zk.Sequential).Path, func(string) bool { return buggy() == nil })
			},
			"Guarded": func() {
				guarded := h.session().Guarded(func(bool) error { return buggy() }, zk.OpCheck("/missing", 0))
				guarded.Create(ctx, "/a", nil, zk.Persistent)
			},
			"WatchFunc of a client": func() {
				c, err := zktest.Open(ctx, 1, zktest.Config{})
				must(h.t, err)
				r, err := c.Client(ctx, "client")
				must(h.t, err)
				s, err := r.Session(ctx)
				must(h.t, err)
				h.watchFunc(s)
			},
			"Backup's writer":  func() { h.member().Backup(ctx, buggyPlugin{}) },
			"Restore's reader": func() { h.member().Restore(ctx, buggyPlugin{}) },
			"Inspect": func() {
				dir := h.t.TempDir()
				m := h.open(zk.Config{Dir: dir})
				rig.Create(h.t, ctx, rig.Session(h.t, ctx, m), "/a", zk.Persistent)
				must(h.t, m.Close())
				zk.Inspect(ctx, dir, func(zk.LoggedRequest) error { return buggy() })
			},
			"Config.Now":       func() { h.open(zk.Config{Now: func() time.Time { buggy(); return time.Now() }}) },
			"Config.Discover":  func() { h.open(zk.Config{Transport: h.tcp(), Discover: discover.Func(addrs)}) },
			"Config.Transport": func() { h.open(zk.Config{ID: "a", Transport: buggyPlugin{Transport: h.tcp()}}) },
			"Config.Resolve": func() {
				a, b := h.tcp(), h.tcp()
				h.open(zk.Config{
					ID: "a", Transport: a, Peers: []zk.Peer{{ID: "a", Addr: a.Addr()}, {ID: "b", Addr: b.Addr()}},
					Resolve: func(context.Context, string) (string, error) { return "", buggy() },
				})
			},
			"RemoteConfig.Servers": func() { zk.OpenRemote(ctx, zk.RemoteConfig{Servers: addrs, Dial: dial}) },
			"ClientConfig.Dial":    func() { wire.Dial(ctx, wire.ClientConfig{Servers: []string{h.tcp().Addr()}, Dial: dial}) },
			"Handler.Auth": func() {
				auth := func(*http.Request) (admin.Caller, error) { return admin.Caller{}, buggy() }
				request := httptest.NewRequest("GET", "/api/v1/members", nil)
				(&admin.Handler{Member: h.member(), Auth: auth}).ServeHTTP(httptest.NewRecorder(), request)
			},
		},
	}
}

// Each case runs in a process of its own, because what counts is what an
// operator reads: the log, or the output of the crash.
func TestPanicNamesTheUsersFunction(t *testing.T) {
	h := &panicHost{t: t, ctx: t.Context(), logged: make(chan struct{}, 100)}
	h.log = slog.New(slog.NewTextHandler(h, &slog.HandlerOptions{Level: slog.LevelWarn}))
	if outcome, name, ok := strings.Cut(os.Getenv(panicCaseEnv), "/"); ok {
		if panicOutcome(outcome) == passedOn {
			h.log = slog.New(slog.DiscardHandler) // the crash alone must name the function
		}
		go panicCases(h)[panicOutcome(outcome)][name]()
		<-h.logged
		fmt.Println(contained)
		os.Exit(0)
	}
	for outcome, cases := range panicCases(h) {
		for name := range cases {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				child := exec.CommandContext(t.Context(), os.Args[0],
					"-test.run=^TestPanicNamesTheUsersFunction$", "-test.timeout=1m")
				child.Env = append(os.Environ(), panicCaseEnv+"="+string(outcome)+"/"+name,
					"GOTRACEBACK=single", "GORACE=atexit_sleep_ms=0", "TMPDIR="+t.TempDir())
				out, err := child.CombinedOutput()
				got := contained
				if err != nil {
					got = passedOn
				}
				named := bytes.Contains(out, []byte(buggyFrame)) && !bytes.Contains(out, []byte("test timed out"))
				if !named || got != outcome && outcome != eitherWay {
					t.Errorf("the panic was %s, want it %s with a stack that has %s:\n%s", got, outcome, buggyFrame, out)
				}
			})
		}
	}
}
