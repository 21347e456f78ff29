// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/recipes/jobs"
	"github.com/zk/zk/zktest"
)

var (
	cookbookGuides = []string{
		"../../../docs/queues.md", "../../../docs/cron.md", "../../../docs/locks.md", "../../../docs/config.md", "../../../docs/shards.md",
		"../../../docs/recipes.md", "../../../docs/tenants.md", "../../../docs/zookeeper/from-curator.md",
	}
	cookbookDocs  = append([]string{"../../../docs/from-etcd.md"}, cookbookGuides...)
	cookbookBlock = regexp.MustCompile("(?ms)^```go\n(.*?)^```$")
)

// cookbook returns the bodies of the functions of cookbook_test.go, by name.
func cookbook(t *testing.T) map[string]string {
	t.Helper()
	const name = "cookbook_test.go"
	src, err := os.ReadFile(name)
	must(t, err)
	fset := token.NewFileSet()
	file, err := parser.ParseFile(fset, name, src, parser.SkipObjectResolution)
	must(t, err)
	bodies := map[string]string{}
	for _, d := range file.Decls {
		if fn, ok := d.(*ast.FuncDecl); ok {
			body := string(src[fset.Position(fn.Body.Lbrace).Offset+1 : fset.Position(fn.Body.Rbrace).Offset])
			bodies[fn.Name.Name] = strings.TrimSpace(strings.ReplaceAll(body, "\n\t", "\n"))
		}
	}
	return bodies
}

// The guides show exactly the functions that are compiled here.
func TestCookbookIsShown(t *testing.T) {
	bodies, shown := cookbook(t), map[string]bool{}
	for _, doc := range cookbookDocs {
		text, err := os.ReadFile(doc)
		must(t, err)
		blocks := cookbookBlock.FindAllSubmatch(bytes.ReplaceAll(text, []byte("\r\n"), []byte("\n")), -1)
		if len(blocks) == 0 {
			t.Errorf("%s shows nothing", doc)
		}
		for _, b := range blocks {
			block := strings.TrimSpace(string(b[1]))
			known := false
			for name, body := range bodies {
				if body == block {
					known, shown[name] = true, true
				}
			}
			if !known {
				t.Errorf("%s: this is the body of no function of cookbook_test.go:\n%s", doc, block)
			}
		}
	}
	for name := range bodies {
		if !shown[name] {
			t.Errorf("no document shows %s", name)
		}
	}
}

// Every constructor of the package is called in some snippet.
func TestCookbookIsComplete(t *testing.T) {
	var doc []byte
	for _, name := range cookbookGuides {
		text, err := os.ReadFile(name)
		must(t, err)
		doc = append(doc, text...)
	}
	var shown bytes.Buffer
	for _, b := range cookbookBlock.FindAllSubmatch(bytes.ReplaceAll(doc, []byte("\r\n"), []byte("\n")), -1) {
		shown.Write(b[1])
	}
	names, err := filepath.Glob("../../*.go")
	if err != nil || len(names) == 0 {
		t.Fatalf("got %d files, %v, want those of package recipes", len(names), err)
	}
	for _, name := range names {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		must(t, err)
		for _, d := range file.Decls {
			fn, ok := d.(*ast.FuncDecl)
			if !ok || fn.Recv != nil || !fn.Name.IsExported() {
				continue
			}
			name := fn.Name.Name
			recipe := strings.HasPrefix(name, "New")
			for _, p := range fn.Type.Params.List {
				if sel, ok := p.Type.(*ast.SelectorExpr); ok && sel.Sel.Name == "Context" {
					recipe = true
				}
			}
			recipe = recipe && name != "OpenQueue"
			if recipe && !regexp.MustCompile(`\brecipes\.(`+name+`[\[(]|`+strings.TrimPrefix(name, "New")+`\{)`).Match(shown.Bytes()) {
				t.Errorf("no block of %s uses recipes.%s", cookbookGuides, name)
			}
			if !recipe && !regexp.MustCompile("\\b"+name+"\\b").Match(doc) { // an option, or for tools
				t.Errorf("%s does not mention %s", cookbookGuides, name)
			}
		}
	}
	for _, part := range []string{"Provider", "Grace", "Retain", "Settled", "MaxItems", "Take", "SetLimit", "Downgrade", "Observe", "Block", "AckWith"} {
		if !regexp.MustCompile(`\.` + part + `\b`).Match(shown.Bytes()) {
			t.Errorf("no block of %s uses %s", cookbookGuides, part)
		}
	}
}

// cookbookRuns calls the functions of the cookbook, each on its own ensemble.
var cookbookRuns = map[string]func(t *testing.T, ctx context.Context, m, other *zk.Member){
	"enqueueForTenant, workForTenants":    runTurns,
	"limitTenants":                        runTenantLimits,
	"largestTenants, retryTenant":         runSteerTenants,
	"obeyTenant":                          runObeyTenant,
	"paceTenants":                         runPaceTenants,
	"deleteTenant":                        runDeleteTenant,
	"nextRun, setSchedule, workSchedules": runSchedules,

	"oneAtATime": func(t *testing.T, ctx context.Context, m, other *zk.Member) {
		must(t, oneAtATime(ctx, source(ctx, m), func(ctx context.Context) error {
			return unlessItRuns(ctx, source(ctx, other), func(context.Context) error { return errors.New("two at a time") })
		}))
	},
	"pauseNightly, runNightlyNow": func(t *testing.T, ctx context.Context, m, other *zk.Member) {
		running, stop := context.WithCancel(ctx)
		defer stop()
		done := started(1, func(int) error {
			return nightly(running, source(ctx, m), nil, func(context.Context, time.Time) error { stop(); return nil })
		})
		eventually(t, "the job cannot be paused", func() bool { return pauseNightly(ctx, source(ctx, other), true) == nil })
		must(t, runNightlyNow(ctx, source(ctx, other)))
		wants(t, soon(t, "the job does not run", done), context.Canceled)
	},
	"whatWentWrong": func(t *testing.T, ctx context.Context, m, other *zk.Member) {
		none := func(context.Context) error { return nil }
		must(t, oneAtATime(ctx, source(ctx, other), func(context.Context) error {
			if got := whatWentWrong(ctx, source(ctx, m), none); got != "the lock was busy for a minute" {
				t.Errorf("got %v, want a busy lock", got)
			}
			some, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			if got := whatWentWrong(some, source(ctx, m), none); got != "shutting down" {
				t.Errorf("got %v, want a shutdown", got)
			}
			return nil
		}))
		if got := whatWentWrong(ctx, source(ctx, m), none); got != "<nil>" {
			t.Errorf("got %v, want no errors", got)
		}
		cleansUpAfterPanic(t, m, func() { whatWentWrong(ctx, source(ctx, m), panics) })
	},
	"unlessItRuns": func(t *testing.T, ctx context.Context, m, _ *zk.Member) {
		wants(t, unlessItRuns(ctx, source(ctx, m), func(context.Context) error { return errEnough }), errEnough)
	},
	"afterACrash": func(t *testing.T, ctx context.Context, m, other *zk.Member) {
		s, err := other.NewSession(ctx, zk.SessionConfig{})
		must(t, err)
		theirs := &recipes.Lock{Session: s, Path: "/app/printer", Grace: 30 * time.Second}
		_, err = theirs.Acquire(ctx)
		must(t, err)
		must(t, s.Close())
		must(t, m.WaitZxid(ctx, other.Applied()))
		vacant := time.Now()
		wants(t, afterACrash(ctx, source(ctx, m), func(context.Context) error {
			if waited := time.Since(vacant); waited < 30*time.Second {
				t.Errorf("after %v, want 30s", waited)
			}
			return errEnough
		}), errEnough)
	},
	"beyondTheCaller": func(t *testing.T, ctx context.Context, m, other *zk.Member) {
		h, err := recipes.NewLock(m, "/app/lock").Acquire(ctx)
		must(t, err)
		released := make(chan struct{})
		done := beyondTheCaller(ctx, h, func(ctx context.Context) error {
			<-released
			_, err := recipes.NewLock(other, "/app/lock").TryAcquire(ctx)
			wants(t, err, recipes.ErrNotAcquired)
			return ctx.Err()
		})
		must(t, h.Release(ctx))
		close(released)
		must(t, soon(t, "the upload does not end", done))
		_, err = recipes.NewLock(other, "/app/lock").TryAcquire(ctx)
		must(t, err)
	},
	"onceAnHour": func(t *testing.T, ctx context.Context, m, other *zk.Member) {
		wants(t, onceAnHour(ctx, source(ctx, m), func(context.Context) error { return errEnough }), errEnough)
		must(t, onceAnHour(ctx, source(ctx, other), func(context.Context) error { return errors.New("twice an hour") }))
		must(t, onceAnHour(ctx, source(ctx, m), func(context.Context) error { return errors.New("twice on one instance") }))
	},
	"effectsInTheTree": func(t *testing.T, ctx context.Context, m, _ *zk.Member) {
		h, err := recipes.NewLock(m, "/app/lock").Acquire(ctx)
		must(t, err)
		wants(t, effectsInTheTree(ctx, h, []byte("1")), zk.ErrNoNode)
		s := given(t, ctx, m, "/app/state", "")
		must(t, effectsInTheTree(ctx, h, []byte("1")))
		must(t, h.Release(ctx))
		wants(t, effectsInTheTree(ctx, h, []byte("2")), recipes.ErrReleased)
		holds(t, ctx, s, "/app/state", "1")
	},
	"effectsElsewhere": func(t *testing.T, ctx context.Context, m, _ *zk.Member) {
		h, err := recipes.NewLock(m, "/app/lock").Acquire(ctx)
		must(t, err)
		must(t, effectsElsewhere(ctx, h, func(_ context.Context, token zk.Token) error {
			if token != h.Token() {
				t.Errorf("token %d, want %d", token, h.Token())
			}
			return nil
		}))
		must(t, h.Release(ctx))
		wants(t, effectsElsewhere(ctx, h, nil), recipes.ErrReleased)
	},
	"askForIt": func(t *testing.T, ctx context.Context, m, other *zk.Member) {
		h, err := recipes.NewLock(m, "/app/report").Acquire(ctx)
		must(t, err)
		revoked := h.Revoked()
		must(t, other.WaitZxid(ctx, m.Applied()))
		must(t, askForIt(ctx, source(ctx, other)))
		soon(t, "the holder is not asked", revoked)
		must(t, h.Release(ctx))
	},
	"readersAndWriters": func(t *testing.T, ctx context.Context, m, other *zk.Member) {
		must(t, readersAndWriters(ctx, source(ctx, m), func() error {
			_, err := recipes.NewRWLock(other, "/app/catalogue").TryRLock(ctx)
			wants(t, err, recipes.ErrNotAcquired)
			return nil
		}, func() error {
			h, err := recipes.NewRWLock(other, "/app/catalogue").RLock(ctx)
			must(t, err)
			return h.Release(ctx)
		}))
		cleansUpAfterPanic(t, m, func() {
			readersAndWriters(ctx, source(ctx, m), func() error { return nil }, func() error { return panics(ctx) })
		})
	},
	"severalLocks": func(t *testing.T, ctx context.Context, m, _ *zk.Member) {
		s := given(t, ctx, m, "/balance", "")
		must(t, severalLocks(ctx, source(ctx, m), zk.OpSet("/balance", []byte("5"), zk.AnyVersion)))
		holds(t, ctx, s, "/balance", "5")
	},
	"lockByName": func(t *testing.T, ctx context.Context, m, other *zk.Member) {
		files := recipes.NewKeyedLock(other, "/app/files")
		must(t, lockByName(ctx, source(ctx, m), "a/b", func() error {
			wantTryLock(t, ctx, files, "a/b", false)
			return nil
		}))
		wantTryLock(t, ctx, files, "a/b", true)
	},
	"atMostThree": func(t *testing.T, ctx context.Context, m, other *zk.Member) {
		three, err := recipes.NewSemaphore(other, "/app/downloads", 3).AcquireN(ctx, 3)
		must(t, err)
		short, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		wants(t, atMostThree(short, source(ctx, m), nil), context.DeadlineExceeded)
		must(t, three.Release(ctx))
		wants(t, atMostThree(ctx, source(ctx, m), func(context.Context) error { return errEnough }), errEnough)
	},
	"sharedLimit": func(t *testing.T, ctx context.Context, m, _ *zk.Member) {
		must(t, (&recipes.Semaphore{Session: m, Path: "/app/workers", SharedLimit: true}).SetLimit(ctx, 8))
		must(t, sharedLimit(ctx, source(ctx, m), func(ctx context.Context, h *recipes.Held) error {
			holds(t, ctx, h.Session(), "/app/workers", "8")
			return nil
		}))
	},
	"oneLeads, whoLeads": func(t *testing.T, ctx context.Context, m, other *zk.Member) {
		s := given(t, ctx, m, "/app/scheduler", "")
		watching, stop := context.WithCancel(ctx)
		defer stop()
		addrs := make(chan string, 10)
		ended := started(1, func(int) error { return whoLeads(watching, source(ctx, other), func(addr string) { addrs <- addr }) })
		if addr := soon(t, "it sees nothing", addrs); addr != "" {
			t.Errorf("%q leads, want nobody", addr)
		}
		refuseReadsBriefly(t, ctx, s, "/app/scheduler", ended)
		wants(t, oneLeads(ctx, source(ctx, m), func(context.Context, *recipes.Leadership) error {
			eventually(t, "it does not see the leader", func() bool { return len(addrs) > 0 && <-addrs == "10.0.0.1:8080" })
			return errEnough
		}), errEnough)
		stop()
		wants(t, soon(t, "it does not stop", ended), context.Canceled)
	},
	"leadsAlone": func(t *testing.T, ctx context.Context, m, other *zk.Member) {
		s := given(t, ctx, other, "/app/rounds", "")
		some, stop := context.WithCancel(ctx)
		defer stop()
		paused, late := make(chan struct{}), make(chan struct{})
		first, second := make(chan error, 1), make(chan error, 1)
		var rounds []int // of the second one
		go func() {
			first <- leadsAlone(some, source(ctx, m), func(ctx context.Context, round int) error {
				if round == 2 { // it notices nothing, and continues when another has led for long
					close(paused)
					<-late
				}
				time.Sleep(time.Second)
				return nil
			})
		}()
		soon(t, "nobody leads", paused)
		mine, err := source(ctx, m).Session(ctx)
		must(t, err)
		working, sigterm := context.WithCancel(ctx)
		defer sigterm()
		go func() {
			second <- leadsAlone(working, source(ctx, other), func(ctx context.Context, round int) error {
				rounds = append(rounds, round)
				if round == 5 {
					sigterm()
				}
				return ctx.Err()
			})
		}()
		must(t, m.KillSession(ctx, mine.ID())) // as after a time without the others
		wants(t, soon(t, "it does not stop", second), context.Canceled)
		if want := []int{2, 3, 4, 5}; !slices.Equal(rounds, want) {
			t.Errorf("rounds %d, want %d", rounds, want)
		}
		holds(t, ctx, s, "/app/rounds", "5")
		close(late)
		eventually(t, "the first one does not lead again", func() bool {
			data, _, err := s.Get(ctx, "/app/rounds")
			must(t, err)
			n, err := strconv.Atoi(string(data))
			must(t, err)
			if n < 5 {
				t.Fatalf("it has gone back to %d, want at least 5", n)
			}
			return n > 5
		})
		stop()
		wants(t, soon(t, "it does not stop", first), context.Canceled)
	},
	"followSubtree": func(t *testing.T, ctx context.Context, m, _ *zk.Member) {
		given(t, ctx, m, "/app/routes/a", "1")
		var seen []string
		wants(t, followSubtree(ctx, source(ctx, m), func(c recipes.Change) error {
			seen = append(seen, c.Path)
			if len(seen) == 2 {
				return errEnough
			}
			return nil
		}), errEnough)
		if want := []string{"/app/routes", "/app/routes/a"}; !slices.Equal(seen, want) {
			t.Errorf("%q, want %q", seen, want)
		}
	},
	"mirrorTree": func(t *testing.T, ctx context.Context, m, _ *zk.Member) {
		s, err := m.Session(ctx)
		must(t, err)
		writeOnly := zk.OpenACL()
		writeOnly[0].Perm &^= zk.PermRead
		var cursor zk.Zxid
		mirror := map[string]string{}
		for _, step := range []struct {
			ops  []zk.Op
			want map[string]string
		}{
			{[]zk.Op{zk.OpCreate("/app/a", []byte("1"), zk.Parents)}, map[string]string{"/app": "", "/app/a": "1"}},
			{
				[]zk.Op{zk.OpCreate("/app/b", []byte("2"), zk.Persistent), zk.OpDelete("/app/a", 0)},
				map[string]string{"/app": "", "/app/b": "2"},
			},
			{[]zk.Op{zk.OpSetACL("/app/b", writeOnly, zk.AnyVersion)}, map[string]string{"/app": ""}},
			{[]zk.Op{zk.OpSetACL("/app/b", zk.OpenACL(), zk.AnyVersion)}, map[string]string{"/app": "", "/app/b": "2"}},
		} {
			_, err := s.Txn(ctx, step.ops...)
			must(t, err)
			following, stop := context.WithCancel(ctx)
			err = mirrorTree(following, source(ctx, m), cursor, mirror, func(z zk.Zxid) { cursor = z; stop() })
			if !recipes.Ended(following, err) || !maps.Equal(mirror, step.want) {
				t.Errorf("%v, the mirror is %q; want an end with the context, and %q", err, mirror, step.want)
			}
		}
	},
	"beThere, whoIsThere": func(t *testing.T, ctx context.Context, m, other *zk.Member) {
		s := given(t, ctx, m, "/app/workers", "")
		watching, stop := context.WithCancel(ctx)
		defer stop()
		var size atomic.Int64
		size.Store(-1)
		ended := started(1, func(int) error {
			return whoIsThere(watching, source(ctx, other), func(members []recipes.Member) { size.Store(int64(len(members))) })
		})
		sees := func(n int64) {
			eventually(t, fmt.Sprint("it does not see ", n, " members"), func() bool { return size.Load() == n })
		}
		sees(0)
		refuseReadsBriefly(t, ctx, s, "/app/workers", ended)
		must(t, beThere(ctx, source(ctx, m), func(context.Context) error { sees(1); return nil }))
		sees(0)
		cleansUpAfterPanic(t, m, func() { beThere(ctx, source(ctx, m), panics) })
		stop()
		wants(t, soon(t, "it does not stop", ended), context.Canceled)
	},
	"onceAllHaveStarted": func(t *testing.T, ctx context.Context, m, other *zk.Member) {
		crew := recipes.NewGroup(m, "/app/workers")
		_, err := crew.Join(ctx, "a", nil)
		must(t, err)
		time.AfterFunc(3*time.Second, func() {
			if _, err := crew.Join(ctx, "b", nil); err != nil {
				t.Error(err)
			}
		})
		wants(t, onceAllHaveStarted(ctx, source(ctx, other), func(members []recipes.Member) error {
			if len(members) != 2 {
				t.Errorf("%d members, want 2", len(members))
			}
			return errEnough
		}), errEnough)
	},
	"keepItThere": func(t *testing.T, ctx context.Context, m, _ *zk.Member) {
		s, err := m.Session(ctx)
		must(t, err)
		states := make(chan []byte)
		go func() {
			defer close(states)
			states <- []byte("ready")
			states <- []byte("ready") // is received once the first has been set
			if data, _, err := s.Get(ctx, "/app/status/host-1"); string(data) != "ready" || err != nil {
				t.Errorf("got %q, %v, want ready", data, err)
			}
		}()
		must(t, keepItThere(ctx, source(ctx, m), states))
		if _, ok, err := s.Exists(ctx, "/app/status/host-1"); ok || err != nil {
			t.Errorf("it is still there: %v, %v", ok, err)
		}
		huge := make(chan []byte, 1)
		huge <- make([]byte, 2<<20)
		wants(t, keepItThere(ctx, source(ctx, m), huge), zk.ErrTooLarge)
		if _, ok, err := s.Exists(ctx, "/app/status/host-1"); ok || err != nil {
			t.Errorf("it is still there after an error: %v, %v", ok, err)
		}
	},
	"outliveRestarts": func(t *testing.T, ctx context.Context, m, _ *zk.Member) {
		must(t, outliveRestarts(ctx, source(ctx, m)))
		s, err := m.Session(ctx)
		must(t, err)
		time.Sleep(9 * time.Minute)
		holds(t, ctx, s, "/app/installed/host-1", "")
	},
	"shareItems": func(t *testing.T, ctx context.Context, m, _ *zk.Member) { // see also TestShardsSnippetRunsOnAClient
		shares(t, ctx, m, 4, func(ctx context.Context, m *zk.Member, work func(context.Context, string, *recipes.Held) error) error {
			return shareItems(ctx, source(ctx, m), m.ID(), work)
		})
	},
	"produce, consume, redrive, resultsOnce": func(t *testing.T, ctx context.Context, m, _ *zk.Member) {
		s := given(t, ctx, m, "/app/result", "")
		must(t, produce(ctx, source(ctx, m)))
		must(t, produce(ctx, source(ctx, m))) // a duplicate
		working, stop := context.WithCancel(ctx)
		defer stop()
		stopped := make(chan error, 1)
		go func() {
			stopped <- consume(working, source(ctx, m), func(context.Context, string) error { return errEnough })
		}()
		for _, err := range s.WatchChildren(ctx, "/app/dead/entries") {
			must(t, err)
			if n, _ := recipes.NewQueue[string](m, "/app/dead").Len(ctx); n > 0 {
				break
			}
		}
		stop()
		wants(t, <-stopped, context.Canceled)

		var dead []string
		must(t, redrive(ctx, source(ctx, m), func(_ string, attempts int, why string) {
			dead = append(dead, fmt.Sprint(attempts, " ", why))
		}))
		if want := []string{"5 " + errEnough.Error()}; !slices.Equal(dead, want) {
			t.Errorf("dead letters %q, want %q", dead, want)
		}

		working, stop = context.WithCancel(ctx)
		defer stop()
		wants(t, resultsOnce(working, source(ctx, m), func(job string) ([]byte, error) {
			stop()
			return []byte(job), nil
		}), context.Canceled)
		holds(t, ctx, s, "/app/result", "resize cat.jpg") // although it was told to stop by then
		if n, err := recipes.NewQueue[string](m, "/app/jobs").Len(ctx); n != 0 || err != nil {
			t.Errorf("%d are left, %v, want 0 and no error", n, err)
		}
	},
	"produceBatch, consumeQuickly": func(t *testing.T, ctx context.Context, m, _ *zk.Member) {
		must(t, produceBatch(ctx, source(ctx, m), strings.Split("abcdefghijklmnopqrst", "")))
		wants(t, produceBatch(ctx, source(ctx, m), []string{"z", "a"}), zk.ErrNodeExists)
		var runs atomic.Int32
		workUntil(t, ctx, recipes.NewQueue[string](m, "/app/jobs"), 0, func(ctx context.Context) error {
			return consumeQuickly(ctx, source(ctx, m), func(context.Context, string) error {
				runs.Add(1)
				return nil
			})
		})
		if runs.Load() != 20 {
			t.Errorf("got %d runs, want one for each of the 20 jobs", runs.Load())
		}
	},
	"snooze": func(t *testing.T, ctx context.Context, m, _ *zk.Member) {
		must(t, produce(ctx, source(ctx, m)))
		var runs atomic.Int32
		workUntil(t, ctx, recipes.NewQueue[string](m, "/app/jobs"), 0, func(ctx context.Context) error {
			return snooze(ctx, source(ctx, m), func(context.Context, string) (time.Duration, error) {
				return time.Duration(3-runs.Add(1)) * time.Second, nil
			})
		})
		if runs.Load() != 3 {
			t.Errorf("got %d runs, want two snoozes and a success", runs.Load())
		}
	},
	"payOnce": func(t *testing.T, ctx context.Context, m, _ *zk.Member) {
		payments, unclear := recipes.NewQueue[string](m, "/app/payments"), recipes.NewQueue[string](m, "/app/unclear")
		must(t, payments.PutAll(ctx, "paid", "refused", "cut off"))
		var sent atomic.Int32
		for range 2 { // the old instance and the new one
			running, stop := context.WithTimeout(ctx, 5*time.Second)
			wants(t, payOnce(running, source(ctx, m), func(ctx context.Context, payment string) error {
				sent.Add(1)
				switch payment {
				case "refused":
					return errEnough
				case "cut off":
					<-ctx.Done()
				}
				return ctx.Err()
			}), context.DeadlineExceeded)
			stop()
		}
		var aside []string
		for _, job := range listJobs(t, ctx, unclear) {
			aside = append(aside, job.Value)
		}
		left := listJobs(t, ctx, payments)
		if sent.Load() != 3 || len(left) != 0 || !slices.Equal(aside, []string{"refused", "cut off"}) {
			t.Errorf("%d payments were sent, %d are left, and %q are unclear, want 3, 0 and the two that failed", sent.Load(), len(left), aside)
		}
	},
	"workKinds, wrapKinds": func(t *testing.T, ctx context.Context, m, other *zk.Member) {
		pool, thumbnail := jobs.NewPool(other, "/app/pool"), jobs.Kind[string]{Name: "thumbnail"}
		_, err := thumbnail.Enqueue(ctx, pool, "cat.jpg", recipes.EnqueueOptions{})
		must(t, err)
		ran := make(chan string, 2)
		working, stop := context.WithCancel(ctx)
		done := started(1, func(int) error {
			return workKinds(working, source(ctx, m),
				func(_ context.Context, mail Mail) error { ran <- "mail " + mail.To; return nil },
				func(_ context.Context, name string) error { ran <- "resize " + name; return nil })
		})
		got := []string{soon(t, "no job runs", ran), soon(t, "only one job runs", ran)}
		if !slices.Contains(got, "mail ada") || !slices.Contains(got, "resize cat.jpg") {
			t.Errorf("got %q, want a mail and a thumbnail", got)
		}
		stop()
		wants(t, soon(t, "the pool does not stop", done), context.Canceled)

		log := &logged{}
		wrapKinds(pool, slog.New(slog.NewTextHandler(log, nil)))
		thumbnail.Handle(pool, func(context.Context, *jobs.Job[string]) error { return nil })
		_, err = thumbnail.Enqueue(ctx, pool, "dog.jpg", recipes.EnqueueOptions{})
		must(t, err)
		workUntil(t, ctx, pool.Queue, 0, func(ctx context.Context) error { return pool.Work(ctx, 1) })
		if !log.Has("kind=thumbnail attempt=1") {
			t.Errorf("got the log %q, want the job's kind and attempt", log.String())
		}
	},
	"replaceJob": func(t *testing.T, ctx context.Context, m, other *zk.Member) {
		must(t, replaceJob(ctx, source(ctx, m), "in an hour", time.Now().Add(time.Hour)))
		must(t, replaceJob(ctx, source(ctx, other), "a minute ago", time.Now().Add(-time.Minute)))
		got := listJobs(t, ctx, recipes.NewQueue[string](other, "/app/reminders"))
		if len(got) != 1 || got[0].Value != "a minute ago" || got[0].Status != recipes.JobWaiting {
			t.Errorf("got %+v, want only the second job, and that due", got)
		}
	},
	"successor": func(t *testing.T, ctx context.Context, m, other *zk.Member) {
		feeds := recipes.NewQueue[string](other, "/app/feeds")
		_, err := feeds.Enqueue(ctx, "news", recipes.EnqueueOptions{ID: "news", Keep: time.Hour})
		must(t, err)
		running, stop := context.WithTimeout(ctx, 90*time.Second)
		defer stop()
		polls := make(chan string, 10)
		wants(t, successor(running, source(ctx, m), func(_ context.Context, feed string) error {
			polls <- feed
			return nil
		}), context.DeadlineExceeded)
		if job, err := feeds.Job(ctx, "news"); len(polls) != 2 || job.Status != recipes.JobDelayed {
			t.Errorf("got %d runs, and then %+v, %v; want 2, and a delayed job", len(polls), job, err)
		}
	},
	"alsoAtStart": func(t *testing.T, ctx context.Context, m, other *zk.Member) {
		running, stop := context.WithCancel(ctx)
		done := started(2, func(i int) error { return alsoAtStart(running, source(ctx, []*zk.Member{m, other}[i])) })
		queue := recipes.NewQueue[string](m, "/app/jobs")
		for runs := 1; runs <= 3; runs++ {
			time.Sleep(5 * time.Second)
			if got, err := queue.Len(ctx); got != 1 {
				t.Fatalf("run %d: got %d jobs, %v, want 1", runs, got, err)
			}
			_, err := queue.Take(ctx)
			must(t, err)
			switch runs {
			case 1: // a start just after a run is not dropped
				brief, cancel := context.WithTimeout(ctx, time.Second)
				wants(t, alsoAtStart(brief, source(ctx, m)), context.DeadlineExceeded)
				cancel()
			case 2:
				must(t, ctx.Value(clusterKey{}).(*zktest.Cluster).Advance(ctx, time.Hour))
				time.Sleep(2 * time.Minute)
			}
		}
		stop()
		for range 2 {
			wants(t, soon(t, "the schedule does not stop", done), context.Canceled)
		}
	},
	"followJob, limitQueue": func(t *testing.T, ctx context.Context, m, other *zk.Member) {
		must(t, limitQueue(ctx, source(ctx, m)))
		var shown recipes.JobStatus
		must(t, followJob(ctx, source(ctx, other), func(status recipes.JobStatus, _ string, _ []byte) { shown = status }))
		jobs := recipes.NewQueue[string](m, "/app/jobs")
		if job, err := jobs.Job(ctx, "export-42"); shown != recipes.JobWaiting || job.Status != recipes.JobCanceled {
			t.Errorf("%s, and then %+v, %v, want %s and then %s", shown, job, err, recipes.JobWaiting, recipes.JobCanceled)
		}
		if st, err := jobs.Stats(ctx); st.Limit != 10 || !st.Paused {
			t.Errorf("got %+v, %v, want a limit of 10 and a pause", st, err)
		}
	},
	"thumbnails": func(t *testing.T, ctx context.Context, m, _ *zk.Member) {
		must(t, thumbnails(ctx, source(ctx, m), []byte("\xff")))
		got, err := (&recipes.Queue[[]byte]{Session: m, Path: "/app/thumbnails", Codec: recipes.Raw{}}).Take(ctx)
		must(t, err)
		if string(got) != "\xff" {
			t.Errorf("got %q, want the byte 0xff", got)
		}
	},
	"liveConfig, changeConfiguration": func(t *testing.T, ctx context.Context, m, other *zk.Member) {
		workers, err := liveConfig(ctx, source(ctx, m))
		must(t, err)
		s := given(t, ctx, m, "/app/config", `{"Workers":6}`)
		next := recipes.NewValue[config](other, "/app/config")
		next.Default = config{Workers: 4, Retries: 3}
		must(t, changeConfiguration(ctx, next))
		eventually(t, "the change does not show", func() bool { return workers() == 7 })
		holds(t, ctx, s, "/app/config", `{"Workers":7,"Retries":3}`)
		_, err = s.Set(ctx, "/app/config", []byte(`{"Workers":0}`), zk.AnyVersion)
		must(t, err)
		synctest.Wait()
		same(t, "workers after an invalid value", []int{workers()}, 7)
	},
	"soOften": func(t *testing.T, ctx context.Context, m, _ *zk.Member) {
		wants(t, soOften(ctx, source(ctx, m), func(context.Context) error { return errEnough }), errEnough)
	},
	"tooManyRequests": func(t *testing.T, ctx context.Context, m, _ *zk.Member) {
		get := func(plan string, per time.Duration) string {
			w, ok := httptest.NewRecorder(), http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})
			tooManyRequests(w, httptest.NewRequestWithContext(ctx, "GET", "/", nil), source(ctx, m), plan, "ann", 1, per, ok)
			return fmt.Sprint(w.Code, " ", w.Header().Get("Retry-After"))
		}
		got := []string{get("free", 24*time.Hour), get("paid", 5*time.Second)}
		time.Sleep(500 * time.Millisecond)
		got = append(got, get("free", 24*time.Hour), get("paid", 5*time.Second))
		time.Sleep(5 * time.Second)
		got = append(got, get("paid", 5*time.Second))
		if want := []string{"200 ", "200 ", "429 86400", "429 5", "200 "}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	},
	"treeOfOurOwn": func(t *testing.T, ctx context.Context, m, _ *zk.Member) {
		must(t, treeOfOurOwn(ctx, source(ctx, m)))
		s, err := m.Session(ctx)
		must(t, err)
		holds(t, ctx, s, "/billing/state", "open")
	},
	"closedTree": func(t *testing.T, ctx context.Context, m, _ *zk.Member) {
		s, err := m.Session(ctx)
		must(t, err)
		must(t, s.Listener().AddAuth(ctx, zk.Auth{Scheme: "digest", Cred: []byte("app:secret")}))
		must(t, closedTree(ctx, m, []byte("key"))) // only the member has the identity
		holds(t, ctx, s, "/app/secrets/signing-key", "key")
		_, _, err = session(t, ctx, m).Get(ctx, "/app/secrets/signing-key")
		wants(t, err, zk.ErrNoAuth)
	},
	"goesOn": func(t *testing.T, ctx context.Context, m, _ *zk.Member) {
		wants(t, goesOn(ctx, source(ctx, m), func(context.Context) error { return errEnough }), errEnough)
	},
	"boundedQueue": func(t *testing.T, ctx context.Context, m, other *zk.Member) {
		images := recipes.NewQueue[[]byte](other, "/app/images")
		must(t, images.PutAll(ctx, make([][]byte, 99)...))
		must(t, boundedQueue(ctx, source(ctx, m), []byte("cat")))
		must(t, boundedQueue(ctx, source(ctx, m), []byte("dog"))) // ten seconds later
		must(t, other.WaitZxid(ctx, m.Applied()))
		if n, err := images.Len(ctx); n != 100 || err != nil {
			t.Errorf("%d items, %v, want 100", n, err)
		}
	},
	"atMostOnce": func(t *testing.T, ctx context.Context, m, other *zk.Member) {
		must(t, recipes.NewQueue[int](other, "/app/notices").Put(ctx, 7)) // of another release
		must(t, recipes.NewQueue[string](other, "/app/notices").PutAll(ctx, "a", "b"))
		working, stop := context.WithCancel(ctx)
		defer stop()
		var seen []string
		wants(t, atMostOnce(working, source(ctx, m), func(text string) {
			seen = append(seen, text)
			if len(seen) == 2 {
				stop()
			}
		}), context.Canceled)
		if want := []string{"a", "b"}; !slices.Equal(seen, want) {
			t.Errorf("%q, want %q", seen, want)
		}
	},
	"shardedQueue": func(t *testing.T, ctx context.Context, m, other *zk.Member) {
		wants(t, shardedQueue(ctx, source(ctx, m), func(string) error { return errEnough }), errEnough)
		must(t, other.WaitZxid(ctx, m.Applied()))
		must(t, shardedQueue(ctx, source(ctx, other), func(job string) error { // the same, and one is left
			if job != "resize cat.jpg" {
				t.Errorf("it is to %s, want resize cat.jpg", job)
			}
			return nil
		}))
		cleansUpAfterPanic(t, m, func() { shardedQueue(ctx, source(ctx, m), func(string) error { return panics(ctx) }) })
	},
	"together": func(t *testing.T, ctx context.Context, m, other *zk.Member) {
		var there atomic.Int32
		var all sync.WaitGroup
		for _, m := range []*zk.Member{m, other, m} {
			there.Add(1)
			all.Go(func() {
				if err := together(ctx, source(ctx, m), "1", func(context.Context) error {
					if there.Load() != 3 {
						t.Error("began before all were there")
					}
					return nil
				}); err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
	},
	"duringMaintenance": func(t *testing.T, ctx context.Context, m, other *zk.Member) {
		passed := make(chan error, 1)
		must(t, duringMaintenance(ctx, source(ctx, m), func(context.Context) error {
			go func() { passed <- recipes.NewBarrier(other, "/app/maintenance").Wait(ctx) }()
			time.Sleep(time.Minute)
			select {
			case err := <-passed:
				return fmt.Errorf("nobody waits: %v", err)
			default:
				return nil
			}
		}))
		must(t, soon(t, "the barrier does not lift", passed))
	},
	"whenAllAreReady": func(t *testing.T, ctx context.Context, m, other *zk.Member) {
		var all sync.WaitGroup
		for _, m := range []*zk.Member{m, other, m} {
			all.Go(func() {
				if err := whenAllAreReady(ctx, source(ctx, m), "1"); err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
	},
	"giveOutNumbers": func(t *testing.T, ctx context.Context, m, other *zk.Member) {
		given := map[int64]bool{}
		for _, m := range []*zk.Member{m, other} {
			must(t, giveOutNumbers(ctx, source(ctx, m), func(id int64) error { given[id] = true; return nil }))
		}
		if len(given) != 2000 {
			t.Errorf("%d numbers, want 2000", len(given))
		}
	},
	"offerService, useService": func(t *testing.T, ctx context.Context, m, other *zk.Member) {
		serving, stop := context.WithCancel(ctx)
		gone := make(chan error, 1)
		go func() { gone <- offerService(serving, source(ctx, m)) }()
		eventually(t, "the service is not found", func() bool {
			return useService(ctx, source(ctx, other), func(addr string) error {
				if addr != "10.0.0.7:9000" {
					t.Errorf("it is at %s, want 10.0.0.7:9000", addr)
				}
				return nil
			}) == nil
		})
		stop()
		must(t, soon(t, "the service does not go", gone))
		must(t, other.WaitZxid(ctx, m.Applied()))
		wants(t, useService(ctx, source(ctx, other), nil), recipes.ErrNoInstance)
	},
	"useOptionalService": func(t *testing.T, ctx context.Context, m, _ *zk.Member) {
		services := recipes.NewRegistry[struct{}](m, "/services")
		here, err := services.Offer(ctx, "hints", "10.0.0.7:9000", struct{}{})
		must(t, err)
		defer here.Close()
		hints := services.Provider("hints", nil)
		defer hints.Close()
		calls := func(result error) (n int) {
			for range 20 {
				var want error
				err := useOptionalService(ctx, hints, func(context.Context, string) error {
					n, want = n+1, result
					return result
				})
				if !errors.Is(err, want) {
					t.Errorf("got %v, want %v", err, want)
				}
			}
			return n
		}
		got := []int{calls(nil), calls(errEnough), calls(nil)}
		time.Sleep(30 * time.Second)
		if got = append(got, calls(nil)); !slices.Equal(got, []int{20, 5, 0, 20}) {
			t.Errorf("got %v calls before, during, just after and long after an outage, want 20, 5, 0 and 20", got)
		}
	},
	"severalZnodes": func(t *testing.T, ctx context.Context, m, _ *zk.Member) {
		s := given(t, ctx, m, "/app/current", "1")
		wants(t, severalZnodes(ctx, source(ctx, m)), zk.ErrNoNode)
		given(t, ctx, m, "/app/next", "2")
		must(t, severalZnodes(ctx, source(ctx, m)))
		holds(t, ctx, s, "/app/current", "2")
	},
	"askAllSites, takePart": func(t *testing.T, ctx context.Context, m, other *zk.Member) {
		taken := make(chan error, 1)
		go func() {
			taken <- takePart(ctx, source(ctx, other), func(request []byte) bool { return string(request) == "5 from a to b" }, func(id string, commit bool) error {
				if id != "transfer-17" || !commit {
					t.Errorf("%s is committed: %v, want transfer-17 and true", id, commit)
				}
				return errEnough
			})
		}()
		go func() {
			for p, err := range recipes.NewTwoPhase(m, "/app/transfers").Proposals(ctx, "site-b") {
				if err != nil {
					t.Error(err)
				} else if err := p.Vote(ctx, true); err != nil {
					t.Error(err)
				}
				return
			}
		}()
		if committed, err := askAllSites(ctx, source(ctx, m)); !committed || err != nil {
			t.Errorf("committed: %v, %v, want true and no error", committed, err)
		}
		wants(t, soon(t, "nobody takes part", taken), errEnough)

		// Both restart, and this time the site cannot prepare.
		if committed, err := askAllSites(ctx, source(ctx, m)); !committed || err != nil {
			t.Errorf("committed after a restart: %v, %v, want true and no error", committed, err)
		}
		wants(t, takePart(ctx, source(ctx, other), func([]byte) bool { return false }, func(_ string, commit bool) error {
			if !commit {
				t.Error("got an abort after a restart, want the commit")
			}
			return errEnough
		}), errEnough)

		// The site restarts again, and the coordinator forgets the proposal that
		// the site is repeating. The site goes on to the next one.
		transfers := recipes.NewTwoPhase(other, "/app/transfers")
		finished, err := transfers.Find(ctx, "transfer-17")
		must(t, err)
		propose(t, ctx, transfers, "transfer-18", "site-a")
		wants(t, takePart(ctx, source(ctx, other), func([]byte) bool {
			must(t, finished.Forget(ctx))
			return true
		}, func(id string, commit bool) error {
			if id != "transfer-18" || !commit {
				t.Errorf("%s is committed: %v, want transfer-18 and true", id, commit)
			}
			return errEnough
		}), errEnough)
	},
	"migrateOnce": func(t *testing.T, ctx context.Context, m, other *zk.Member) {
		must(t, migrateOnce(ctx, source(ctx, m)))
		must(t, migrateOnce(ctx, source(ctx, other)))
		s, err := other.Session(ctx)
		must(t, err)
		holds(t, ctx, s, "/app/users/limit", "10")
		must(t, recipes.Migrate(ctx, m, "/app/migrations",
			makes("users", zk.OpCreate("/app/users", nil, zk.Persistent|zk.Parents)),
			makes("limit of users", zk.OpCreate("/app/users/limit", []byte("10"), zk.Persistent)),
			makes("of the next release")))
		must(t, migrateOnce(ctx, source(ctx, m)))
	},
	"loadAndSave, pinShard": func(t *testing.T, ctx context.Context, m, _ *zk.Member) {
		p := recipes.NewPartitioner(m, "/s", "a", []string{"shard-0"})
		running, stop := context.WithCancel(ctx)
		defer stop()
		attempts := 0
		save := func(ctx context.Context, shard string, h *recipes.Held) error {
			if attempts++; attempts < 3 {
				return errEnough
			}
			_, err := h.Fenced().Create(ctx, "/saved", []byte(shard), zk.Persistent)
			return err
		}
		wants(t, loadAndSave(running, p, func(context.Context, string, *recipes.Held) error { stop(); return nil }, save), context.Canceled)
		holds(t, ctx, sessionOf(t, m), "/saved", "shard-0")
		pinShard(p, "large")
		plan, err := p.Planner(ctx, recipes.Fleet{Items: itemNames(2), Hosts: map[string]recipes.Host{"a": {}, "b": {Data: p.Data}}})
		if err != nil || plan.Owner("shard-0") != "b" || plan.Owner("shard-1") != "a" {
			t.Errorf("got %v, %v, want shard-0 on b and shard-1 on a", plan, err)
		}
	},
	"routeRequest, serveRequest": func(t *testing.T, ctx context.Context, m, other *zk.Member) {
		shards := []string{"only"}
		owner, router := recipes.NewPartitioner(m, "/s", "a", shards), recipes.NewPartitioner(other, "/s", "b", shards)
		owner.Addr = "a:80"
		running, stop := context.WithCancel(ctx)
		defer stop()
		stopped := make(chan error, 1)
		go func() {
			stopped <- owner.Run(running, func(context.Context, string, *recipes.Held) error { return nil })
		}()
		var served string
		must(t, routeRequest(ctx, router, "ann", func(ctx context.Context, addr, user string) error {
			return serveRequest(ctx, owner, user, func(_ context.Context, shard, user string) error {
				served = fmt.Sprint(addr, " ", shard, " ", user)
				return nil
			})
		}))
		if served != "a:80 only ann" {
			t.Errorf("served %q, want \"a:80 only ann\"", served)
		}
		stop()
		wants(t, <-stopped, context.Canceled)
	},
	"typedZnodes": func(t *testing.T, ctx context.Context, m, _ *zk.Member) {
		given(t, ctx, m, "/tenants/zoo/plan", "paid")
		var plans []string
		wants(t, typedZnodes(ctx, source(ctx, m), func(path, plan string) error {
			plans = append(plans, path+" "+plan)
			return errEnough
		}), errEnough)
		if want := []string{"/tenants/acme/plan free", "/tenants/zoo/plan paid"}; !slices.Equal(plans, want) {
			t.Errorf("%q, want %q", plans, want)
		}
	},
	"rulesForPaths": func(t *testing.T, ctx context.Context, m, _ *zk.Member) {
		s := given(t, ctx, m, "/tenants/acme/workers", "")
		err := rulesForPaths(ctx, s)
		if _, ok := errors.AsType[*recipes.SchemaError](err); !ok {
			t.Errorf("error is %v, want a SchemaError", err)
		}
	},
	"ownRetries": func(t *testing.T, ctx context.Context, _, _ *zk.Member) {
		calls := 0
		must(t, ownRetries(ctx, func(context.Context) error {
			calls++
			if calls < 10 {
				return errEnough
			}
			return nil
		}))
	},
	"fromInterProcessMutex": func(t *testing.T, ctx context.Context, m, other *zk.Member) {
		wants(t, fromInterProcessMutex(ctx, source(ctx, m), func(ctx context.Context) error {
			must(t, fromInterProcessMutex(ctx, source(ctx, other), nil)) // ten seconds later
			return errEnough
		}), errEnough)
	},
	"fromKazooPartitioner": func(t *testing.T, ctx context.Context, m, _ *zk.Member) { shares(t, ctx, m, 3, fromKazooPartitioner) },
	"fromEtcdElection": func(t *testing.T, ctx context.Context, m, _ *zk.Member) {
		s := given(t, ctx, m, "/state", "")
		wants(t, fromEtcdElection(ctx, source(ctx, m), func(context.Context) error { return errEnough }), errEnough)
		holds(t, ctx, s, "/state", "led")
	},
}

var errEnough = errors.New("enough")

func panics(context.Context) error { panic(errEnough) }

// cleansUpAfterPanic calls a snippet that panics, and fails if it leaves an ephemeral znode.
func cleansUpAfterPanic(t *testing.T, m *zk.Member, snippet func()) {
	t.Helper()
	defer func() {
		t.Helper()
		if got := recover(); got != errEnough {
			t.Errorf("got the panic %v, want %v", got, errEnough)
		}
		eventually(t, "the snippet still holds a znode", func() bool { return m.Stats().Ephemerals == 0 })
	}()
	snippet()
}

// refuseReadsBriefly gives path a wrong ACL for a while, and fails if a loop has ended then.
func refuseReadsBriefly(t *testing.T, ctx context.Context, s *zk.Session, path string, ended <-chan error) {
	t.Helper()
	unreadable := zk.OpenACL()
	unreadable[0].Perm &^= zk.PermRead
	for _, acl := range [][]zk.ACL{unreadable, zk.OpenACL()} {
		_, err := s.Txn(ctx, zk.OpSetACL(path, acl, zk.AnyVersion))
		must(t, err)
		still(t, "the loop has ended", ended)
	}
}

// wantOnlyStagedFailures fails if a snippet has logged an error about a job
// other than errEnough or ErrGiveUp.
func wantOnlyStagedFailures(t *testing.T, log *logged) {
	t.Helper()
	for line := range strings.Lines(log.String()) {
		staged := strings.Contains(line, "err="+errEnough.Error()) || strings.Contains(line, recipes.ErrGiveUp.Error())
		if strings.Contains(line, " queue=") && !staged {
			t.Errorf("got the log line %q, want none", line)
		}
	}
}

// given creates a znode and what is missing above it.
func given(t *testing.T, ctx context.Context, m *zk.Member, path, data string) *zk.Session {
	t.Helper()
	s, err := m.Session(ctx)
	must(t, err)
	_, err = s.Create(ctx, path, []byte(data), zk.Persistent|zk.Parents)
	must(t, err)
	return s
}

func holds(t *testing.T, ctx context.Context, s *zk.Session, path, want string) {
	t.Helper()
	if data, _, err := s.Get(ctx, path, zk.Linearizable); string(data) != want || err != nil {
		t.Errorf("%s is %q, %v, want %q", path, data, err, want)
	}
}

func TestShardsSnippetRunsOnAClient(t *testing.T) {
	bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		client, err := c.Client(ctx, "client")
		must(t, err)
		shares(t, ctx, nil, 4, func(ctx context.Context, _ *zk.Member, work func(context.Context, string, *recipes.Held) error) error {
			return shareItems(ctx, client, "host-1", work)
		})
	})
}

// shares stops once so many items are worked on.
func shares(t *testing.T, ctx context.Context, m *zk.Member, items int32, share func(context.Context, *zk.Member, func(context.Context, string, *recipes.Held) error) error) {
	t.Helper()
	working, stop := context.WithCancel(ctx)
	defer stop()
	var begun atomic.Int32
	wants(t, share(working, m, func(ctx context.Context, _ string, _ *recipes.Held) error {
		if begun.Add(1) == items {
			stop()
		}
		<-ctx.Done()
		return nil
	}), context.Canceled)
}

// runNightly is not in cookbookRuns, because it needs the cluster's clock.
func runNightly(t *testing.T, ctx context.Context, c *zktest.Cluster) {
	zone := time.FixedZone("east", 3600)
	running, stop := context.WithCancel(ctx)
	defer stop()
	stopped := make(chan error, 1)
	go func() {
		stopped <- nightly(running, source(ctx, c.Member(0)), zone, func(_ context.Context, due time.Time) error {
			stop()
			if due.UTC().Format("15:04") != "01:30" {
				t.Errorf("the tick is %v, want 01:30 UTC", due)
			}
			return nil
		})
	}()
	eventually(t, "the job has no status", func() bool {
		_, err := recipes.NewCron(c.Member(0), "/app/report", nil).Status(ctx)
		return err == nil
	})
	must(t, c.Advance(ctx, 24*time.Hour))
	wants(t, <-stopped, context.Canceled)
}

// Every snippet does what its guide says. The guides also promise that on a
// client, which -recipes.clients checks.
func TestCookbookSnippetsRun(t *testing.T) {
	run := []string{"nightly", "atTheRate"} // TestJobsDrainAtTheRatesPace runs the latter
	t.Run("nightly", func(t *testing.T) { bubble(t, 1, zktest.Config{}, runNightly) })
	for names, fn := range cookbookRuns {
		run = append(run, strings.Split(names, ", ")...)
		t.Run(names, func(t *testing.T) {
			members := 3
			if names == "outliveRestarts" { // it only lets minutes pass
				members = 1
			}
			log := &logged{}
			bubble(t, members, logTo(log), func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				fn(t, ctx, c.Member(leader(t, ctx, c)), c.Member(follower(t, ctx, c)))
				wantOnlyStagedFailures(t, log)
			})
		})
	}
	for name := range cookbook(t) {
		if !slices.Contains(run, name) {
			t.Errorf("nobody runs %s", name)
		}
	}
}
