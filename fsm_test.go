// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"iter"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/state/script"
	"github.com/zk/zk/internal/testsize"
	"github.com/zk/zk/transport/memnet"
	"go.uber.org/goleak"
)

var full = flag.Bool("zk.full", false, "run large tests at their full size; give -timeout too")

func TestMain(m *testing.M) {
	flag.Set("rapid.seed", "1")
	flag.Set("rapid.checks", "1000")
	goleak.VerifyTestMain(m)
}

// A large directory is listed as it was when the listing began, and in steps, so that writes need not wait for all of it.
func TestManyAreListedInSteps(t *testing.T) {
	ctx, m, s := alone(t, Config{})
	for i := range countAtOnce + 1 {
		if _, err := s.Create(ctx, fmt.Sprintf("/d/%05d", i), nil, Parents); err != nil {
			t.Fatal(err)
		}
	}
	var l lister
	m.fsm.reading(func() { l.take(m.fsm, m.fsm.st.Find("/d")) })
	if _, err := s.Txn(ctx, OpDelete("/d/00000", AnyVersion), OpCreate("/d/new", nil, Persistent)); err != nil {
		t.Fatal(err)
	}
	m.fsm.reading(func() {
		step := l
		if step.read(l.rest); len(l.names) != 0 || len(step.names) != countAtOnce {
			t.Errorf("%d names at first, and %d in one step", len(l.names), len(step.names))
		}
	})
	names := l.all(m.fsm, &m.stats)
	if len(names) != countAtOnce+1 || names[0] != "00000" || names[countAtOnce] != fmt.Sprintf("%05d", countAtOnce) {
		t.Errorf("%d names, %q to %q", len(names), names[0], names[len(names)-1])
	}
	if names, _, err := s.Children(ctx, "/d"); err != nil || len(names) != countAtOnce+1 || names[0] != "00001" || names[countAtOnce] != "new" {
		t.Errorf("then %d names, %v", len(names), err)
	}
}

// What a large transaction tells watchers is not kept when they have been told.
func TestChangesDoNotStay(t *testing.T) {
	ctx, m, s := alone(t, Config{})
	var ops []Op
	for i := range changesKept {
		ops = append(ops, OpCreate(fmt.Sprint("/", i), nil, Persistent))
	}
	if _, err := s.Txn(ctx, ops...); err != nil {
		t.Fatal(err)
	}
	m.fsm.reading(func() {
		if n := cap(m.fsm.st.Changes); n > changesKept {
			t.Errorf("room for %d changes is left", n)
		}
		for _, c := range m.fsm.st.Changes[:cap(m.fsm.st.Changes)] {
			if c != (state.Change{}) {
				t.Fatalf("%+v is left", c)
			}
		}
	})
}

// threeMembers opens an ensemble of a, b and c.
func threeMembers(t *testing.T, ctx context.Context, network *memnet.Network) (a, b, c *Member) {
	t.Helper()
	peers := []Peer{{ID: "a", Addr: "a", Voter: true}, {ID: "b", Addr: "b", Voter: true}, {ID: "c", Addr: "c", Voter: true}}
	var members []*Member
	for _, p := range peers {
		m, err := Open(ctx, Config{ID: p.ID, Peers: peers, Transport: network.Host(p.ID), Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { m.Close() })
		members = append(members, m)
	}
	for _, m := range members {
		if err := m.Ready(ctx); err != nil {
			t.Fatal(err)
		}
	}
	return members[0], members[1], members[2]
}

// A member that has come to differ stops with what is applied next, or what comes after that; the others go on (P18).
func TestDivergenceIsSeenAtOnce(t *testing.T) {
	// Nobody else hears of this request, and it takes no zxid.
	harm := func(st *state.State, q state.Request) {
		st.Apply(state.AppendRequest(nil, &q), "m0", state.Stamp{})
		st.Zxid--
	}
	super := []state.Identity{{Scheme: state.SchemeSuper}}
	for name, harm := range map[string]func(st *state.State){
		"a version": func(st *state.State) {
			harm(st, state.Request{Kind: state.ReqLocal, IDs: super, Ops: steps(OpSet("/a", nil, AnyVersion))})
		},
		"a znode too few": func(st *state.State) {
			harm(st, state.Request{Kind: state.ReqLocal, IDs: super, Ops: steps(OpDelete("/a", AnyVersion))})
		},
		"a number of a session": func(st *state.State) { harm(st, state.Request{Kind: state.ReqOpen, Timeout: 1}) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
				defer cancel()
				a, b, c := threeMembers(t, ctx, memnet.New(1))
				s, err := a.Session(ctx)
				if err == nil {
					_, err = s.Create(ctx, "/a", nil, Persistent)
				}
				if err != nil {
					t.Fatal(err)
				}
				synctest.Wait()
				b.fsm.locked(func() { harm(b.fsm.st) })
				for range 3 { // the first says what was before
					if _, err := s.Set(ctx, "/", nil, AnyVersion); err != nil {
						t.Fatal(err)
					}
				}
				time.Sleep(time.Second)
				select {
				case <-b.Done():
				default:
					t.Error("the member that differs runs on")
				}
				if err := b.Err(); !errors.Is(err, ErrInconsistent) {
					t.Errorf("it says %v", err)
				}
				if err := errors.Join(a.Err(), c.Err()); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

func TestCheckpoints(t *testing.T) {
	var c checkpoints
	if err := c.compare(state.Checkpoint{}, 0); err != nil {
		t.Error(err)
	}
	for z := Zxid(2); z <= 1000; z += 2 {
		c.add(state.Checkpoint{Zxid: z, Sum: uint64(z)})
	}
	for _, x := range []struct {
		leader state.Checkpoint
		differ bool
	}{
		{state.Checkpoint{Zxid: 1000, Sum: 1000}, false},
		{state.Checkpoint{Zxid: 1000, Sum: 1}, true},
		{state.Checkpoint{Zxid: 1000 - 2*(recentChecks-1), Sum: 1}, true},
		{state.Checkpoint{Zxid: 1000 - 2*recentChecks, Sum: 1}, false}, // forgotten
		{state.Checkpoint{Zxid: 901, Sum: 1}, true},                    // within a frame: no frame's end
		{state.Checkpoint{Zxid: 1002, Sum: 1}, true},                   // this member is behind
		{state.Checkpoint{}, false},                                    // the leader has none
	} {
		if err := c.compare(x.leader, 1000); (err != nil) != x.differ || x.differ && !errors.Is(err, ErrInconsistent) {
			t.Errorf("%v: %v", x.leader, err)
		}
	}
}

// For operators there is one digest for every 128 requests, the first after them, and no more than 1,024 of them (OP-77).
func TestKeptDigests(t *testing.T) {
	var c checkpoints
	for z := Zxid(1); z < 128*3000; z += 5 {
		c.add(state.Checkpoint{Zxid: z, Sum: uint64(z)})
		if list := c.list(); z < 128 && len(list) > 0 || len(list) > 1024 || len(c.kept) > 2048 {
			t.Fatalf("%d at %v", len(list), z)
		}
	}
	list := c.list()
	if len(list) != 1024 || list[1023].Zxid/128 != 2999 {
		t.Fatalf("%d, the last at %v", len(list), list[len(list)-1].Zxid)
	}
	for i, k := range list {
		if i > 0 && k.Zxid/128 != list[i-1].Zxid/128+1 || k.Zxid%128 >= 5 || k.Sum != uint64(k.Zxid) {
			t.Fatalf("%v follows %v", k, list[max(0, i-1)])
		}
	}
}

var update = flag.Bool("update", false, "rewrite the expectations of the golden scripts, or samples of formats")

// TestGolden runs the scripts of internal/state/testdata/golden, with watches. Run with -update to rewrite what commands print, and
// read the difference.
func TestGolden(t *testing.T) {
	files, err := filepath.Glob("internal/state/testdata/golden/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatalf("no scripts: %v", err)
	}
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".txt"), func(t *testing.T) {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			now, err := script.Play(string(text), &audience{table: newWatchTable(), lives: map[SessionID]*hostedSession{}, ears: map[string]*ear{}}, func(*state.State) error { return nil })
			if err != nil {
				t.Fatal(err)
			}
			if *update {
				if err := os.WriteFile(file, []byte(now), 0o666); err != nil {
					t.Fatal(err)
				}
			} else if now != string(text) {
				t.Error(script.Difference(now, string(text)))
			}
		})
	}
}

// audience has the watches of a script.
type audience struct {
	table *watchTable
	lives map[SessionID]*hostedSession
	ears  map[string]*ear
}

// ear is a session's receiver and the events it has been given: one receiver for all watches, as on a connection.
type ear struct {
	r      *receiver
	events []Event
}

func (a *audience) Opened(id SessionID, ids []state.Identity) {
	a.lives[id] = newWatcher(id)
	a.Identified(id, ids)
}

func (a *audience) Identified(id SessionID, ids []state.Identity) { a.lives[id].ids.Store(&ids) }

func (a *audience) Changed(s *state.State) {
	for _, c := range s.Changes {
		a.table.fire([]state.Change{c}, s.Zxid)
	}
	for _, id := range s.Ended {
		if l := a.lives[id]; l != nil && s.Session(id) == nil {
			delete(a.lives, id)
			a.table.endSession(l, StateExpired)
		}
	}
}

func (a *audience) Replaced(old, now *state.State) { a.table.fireDifferences(old, now) }

// Heard lists what the watchers have heard, session by session.
func (a *audience) Heard() (list []string) {
	for _, name := range slices.Sorted(maps.Keys(a.ears)) {
		e := a.ears[name]
		for _, ev := range e.events {
			if ev.Type == EventSession {
				list = append(list, fmt.Sprintf("%s hears session %v", name, ev.State))
			} else {
				list = append(list, fmt.Sprintf("%s hears %v %s %v", name, ev.Type, ev.Path, ev.Zxid))
			}
		}
		e.events = nil
	}
	return list
}

func (a *audience) receiver(name string, id SessionID) *receiver {
	e := a.ears[name]
	if e == nil || e.r.ended {
		e = &ear{}
		e.r = &receiver{session: a.lives[id], sink: func(ev Event) { e.events = append(e.events, ev) }}
		a.ears[name] = e
	}
	return e.r
}

func (a *audience) Watch(name string, id SessionID, kind, path string) {
	r := a.receiver(name, id)
	for _, k := range watchKeys(kind, path) {
		a.table.register(r, k.path, k.child, k.mode)
	}
}

func (a *audience) Unwatch(name string, id SessionID, kind, path string, dry bool) (found bool) {
	r := a.receiver(name, id)
	for _, k := range watchKeys(kind, path) {
		found = a.table.remove(r, k, dry) || found
	}
	return found
}

func (a *audience) Watches() int {
	count, _ := a.table.counts()
	return count
}

func watchKeys(kind, path string) []watchKey {
	switch kind {
	case "data", "exists":
		return []watchKey{{path, false, watchOnce}}
	case "child":
		return []watchKey{{path, true, watchOnce}}
	case "persistent":
		return []watchKey{{path, false, watchPersistent}, {path, true, watchPersistent}}
	case "recursive":
		return []watchKey{{path, false, watchRecursive}}
	case "childset":
		return []watchKey{{path, true, watchChildSet}}
	}
	var all []watchKey
	for _, k := range []string{"data", "child", "persistent", "recursive", "childset"} {
		all = append(all, watchKeys(k, path)...)
	}
	return all
}

// alone opens a volatile ensemble of one and a session on it.
func alone(t *testing.T, cfg Config) (context.Context, *Member, *Session) {
	t.Helper()
	ctx := t.Context()
	m, err := Open(ctx, cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := m.Close(); err != nil {
			t.Error(err)
		}
	})
	s, err := m.NewSession(ctx, SessionConfig{})
	if err != nil {
		t.Fatal(err)
	}
	return ctx, m, s
}

// seen is a picture of the tree: what a View, or the model, has at each path.
type seen map[string]string

func lookAt(z Znode) string {
	return fmt.Sprintf("%q version %d, %d children", z.Data, z.Stat.Version, z.Stat.NumChildren)
}

// picture reads a whole View in every way there is, and fails where two ways differ.
func picture(t *testing.T, v *View) seen {
	all := seen{}
	last := ""
	for z, err := range v.Walk("/d") {
		if err != nil {
			t.Error(err)
			return nil
		}
		if z.Path <= last && !state.Within(state.ParentPath(last), z.Path) {
			t.Errorf("%s after %s", z.Path, last)
		}
		last = z.Path
		all[z.Path] = lookAt(z)
		if got, err := v.Get(z.Path); err != nil || got != z {
			t.Errorf("%s: walked %+v, got %+v, %v", z.Path, z, got, err)
		}
		var names []string
		before := ""
		for name, err := range v.Children(z.Path) {
			if err != nil {
				t.Error(err)
				return nil
			}
			prev, ok, err := v.Prev(z.Path, name)
			if err != nil || ok != (before != "") || prev != before {
				t.Errorf("%s: before %s comes %q, %v, want %q", z.Path, name, prev, err, before)
			}
			names = append(names, name)
			before = name
		}
		if len(names) != z.Stat.NumChildren || !slices.IsSorted(names) {
			t.Errorf("%s: children %q of %d", z.Path, names, z.Stat.NumChildren)
		}
	}
	return all
}

// Views that are read while writers go on show the tree as it was at their zxid, against a model of every zxid.
func TestViewsAgainstModel(t *testing.T) {
	ctx, m, s := alone(t, Config{})
	rounds := testsize.Pick(300, 300, 700)
	if *full {
		rounds = 50_000
	}
	model := map[string]Znode{"/d": {Path: "/d"}}
	history := map[Zxid]seen{} // of what was written at each zxid
	var pictures []struct {
		zxid Zxid
		seen seen
	}
	var mu sync.Mutex // guards pictures
	if _, err := s.Create(ctx, "/d", nil, Persistent); err != nil {
		t.Fatal(err)
	}
	note := func(z Zxid) {
		now := seen{}
		for p, n := range model {
			now[p] = lookAt(n)
		}
		history[z] = now
	}
	note(s.LastZxid())
	stop := make(chan struct{})
	var readers sync.WaitGroup
	for range 3 {
		readers.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
				}
				if err := m.View(ctx, func(v *View) error {
					first := picture(t, v)
					if second := picture(t, v); !maps.Equal(first, second) {
						t.Error("a View changed")
					}
					mu.Lock()
					defer mu.Unlock()
					pictures = append(pictures, struct {
						zxid Zxid
						seen seen
					}{v.Zxid(), first})
					return nil
				}); err != nil {
					t.Error(err)
				}
			}
		})
	}

	rnd := rand.New(rand.NewPCG(1, 2))
	l := s.Listener()
	grow := func(path string) { // the parent's count follows
		p := model[state.ParentPath(path)]
		p.Stat.NumChildren++
		model[state.ParentPath(path)] = p
	}
	for i := range rounds {
		var ops []Op
		dir := fmt.Sprintf("/d/%c", 'a'+rnd.IntN(3))
		if _, ok := model[dir]; !ok {
			ops = append(ops, OpCreate(dir, nil, Persistent))
			model[dir] = Znode{Path: dir}
			grow(dir)
		}
		switch path := fmt.Sprintf("%s/%03d", dir, rnd.IntN(150)); {
		case rnd.IntN(200) == 0: // the whole directory goes at once
			if len(ops) == 0 {
				if err := s.DeleteTree(ctx, dir); err != nil {
					t.Fatal(err)
				}
				maps.DeleteFunc(model, func(p string, _ Znode) bool { return state.Within(dir, p) })
				p := model["/d"]
				p.Stat.NumChildren--
				model["/d"] = p
				note(s.LastZxid())
				continue
			}
		case model[path].Path == "":
			ops = append(ops, OpCreate(path, fmt.Append(nil, i), Persistent))
			model[path] = Znode{Path: path, Data: fmt.Sprint(i)}
			grow(path)
		case rnd.IntN(3) == 0:
			ops = append(ops, OpDelete(path, AnyVersion))
			delete(model, path)
			p := model[dir]
			p.Stat.NumChildren--
			model[dir] = p
		default:
			ops = append(ops, OpSet(path, fmt.Append(nil, i), AnyVersion))
			n := model[path]
			n.Data = fmt.Sprint(i)
			n.Stat.Version++
			model[path] = n
		}
		if len(ops) == 0 {
			continue
		}
		call := <-l.Go(ctx, nil, ops...).Done
		if call.Error != nil {
			t.Fatal(call.Error)
		}
		note(call.Zxid)
	}
	close(stop)
	readers.Wait()
	for _, p := range pictures {
		want, ok := history[p.zxid]
		if !ok {
			t.Fatalf("a View is of %v, when nothing was written", p.zxid)
		}
		if !maps.Equal(p.seen, want) {
			t.Fatalf("at %v a View has %d znodes %v, want %d %v", p.zxid, len(p.seen), p.seen, len(want), want)
		}
	}
	t.Logf("%d Views of %d zxids", len(pictures), len(history))
	nothingKept(t, m.fsm.st)
	if kept := m.Stats().KeptBytes; kept != 0 {
		t.Errorf("%d bytes are kept for no View", kept)
	}
}

// A View that had to end says so, in the middle of a listing as well; a backup comes to its end all the same (D7, P21).
func TestViewExpires(t *testing.T) {
	ctx, m, s := alone(t, Config{})
	value := bytes.Repeat([]byte("x"), 8<<10)
	const count = 20
	path := func(i int) string { return fmt.Sprintf("/n%02d", i) }
	for i := range count {
		if _, err := s.Create(ctx, path(i), value, Persistent); err != nil {
			t.Fatal(err)
		}
	}
	for i := range 2 * state.Chunk {
		if _, err := s.Create(ctx, fmt.Sprintf("/many/%02d", i), nil, Parents); err != nil {
			t.Fatal(err)
		}
	}
	expired := func(v *View) {
		t.Helper()
		for what, err := range map[string]error{
			"get":      func() error { _, err := v.Get(path(0)); return err }(),
			"prev":     func() error { _, _, err := v.Prev("/", "x"); return err }(),
			"walk":     last(v.Walk("/")),
			"children": last(v.Children("/")),
		} {
			if !errors.Is(err, ErrViewExpired) {
				t.Errorf("%s: %v", what, err)
			}
		}
	}
	if err := s.View(ctx, func(old *View) error {
		next, stop := iter.Pull2(old.Children("/many"))
		defer stop()
		name, err, ok := next()
		if !ok || err != nil || name != "00" {
			t.Errorf("listing: %q, %v", name, err)
		}
		expire := func(is bool) { m.fsm.locked(func() { old.source.(*hostedView).view.Expired = is }) }
		expire(true)
		defer expire(false)
		expired(old)
		for ok && err == nil {
			_, err, ok = next()
		}
		if !errors.Is(err, ErrViewExpired) {
			t.Errorf("the listing ends with %v", err)
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	nothingKept(t, m.fsm.st)

	// A backup is never cut short: what it keeps is bounded by the data.
	for i := range count {
		if _, err := s.Set(ctx, path(i), value, AnyVersion); err != nil {
			t.Fatal(err)
		}
	}
	var out bytes.Buffer
	want := listing(m.fsm.st)
	z, err := m.Backup(ctx, writerFunc(func(p []byte) (int, error) {
		if out.Len() > 0 {
			return out.Write(p)
		}
		// A View that is younger goes first, and hands on what the backup still needs.
		if err := m.View(ctx, func(young *View) error {
			for i := range count {
				if _, err := s.Set(ctx, path(i), []byte("new"), AnyVersion); err != nil {
					return err
				}
			}
			z, err := young.Get(path(count - 1))
			if z.Data != string(value) {
				t.Errorf("the young View: %d bytes", len(z.Data))
			}
			return err
		}); err != nil {
			return 0, err
		}
		return out.Write(p)
	}))
	if err != nil {
		t.Fatal(err)
	}
	st, err := state.ReadSnapshot(&out)
	if err != nil {
		t.Fatal(err)
	}
	sameListing(t, listing(st), want)
	if st.Zxid != z {
		t.Errorf("backup of %v, said %v", st.Zxid, z)
	}
	nothingKept(t, m.fsm.st)
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

var _ io.Writer = writerFunc(nil)

// last runs through a sequence and returns its last error.
func last[T any](seq func(func(T, error) bool)) (err error) {
	seq(func(_ T, e error) bool {
		err = e
		return true
	})
	return err
}

// A View is good inside its function alone, its error is the function's, and what is missing or wrong has its code.
func TestViewEnds(t *testing.T) {
	ctx, m, s := alone(t, Config{})
	boom := errors.New("boom")
	var kept *View
	if err := s.View(ctx, func(v *View) error {
		kept = v
		_, err := v.Get("/missing")
		if !errors.Is(err, ErrNoNode) {
			t.Error(err)
		}
		if _, err := v.Get("bad"); !errors.Is(err, ErrBadArguments) {
			t.Error(err)
		}
		if err := last(v.Walk("/missing")); !errors.Is(err, ErrNoNode) {
			t.Error(err)
		}
		return boom
	}); err != boom {
		t.Errorf("the function's error became %v", err)
	}
	if _, err := kept.Get("/"); !errors.Is(err, ErrClosed) {
		t.Errorf("a View was used after its function: %v", err)
	}
	if err := last(kept.Walk("/")); !errors.Is(err, ErrClosed) {
		t.Errorf("a View was used after its function: %v", err)
	}
	func() { // a panic of the function lets go of what was kept as well
		defer func() {
			if recover() == nil {
				t.Error("the panic is gone")
			}
		}()
		m.View(ctx, func(*View) error { panic("user") })
	}()
	nothingKept(t, m.fsm.st)
	ended, cancel := context.WithCancel(ctx)
	cancel()
	if err := s.View(ended, func(*View) error { return nil }); !errors.Is(err, context.Canceled) {
		t.Errorf("with an ended context: %v", err)
	}
	if err := last(s.Walk(ended, "/")); !errors.Is(err, context.Canceled) {
		t.Errorf("with an ended context: %v", err)
	}
}

// A View without a function is the caller's mistake, and an error like any other.
func TestViewNeedsFunction(t *testing.T) {
	ctx, m, s := alone(t, Config{})
	defer func() {
		if p := recover(); p != nil {
			t.Errorf("panic: %v", p)
		}
		nothingKept(t, m.fsm.st)
	}()
	if err := m.View(ctx, nil); !errors.Is(err, ErrBadArguments) {
		t.Errorf("Member.View: %v", err)
	}
	if err := s.View(ctx, nil); !errors.Is(err, ErrBadArguments) {
		t.Errorf("Session.View: %v", err)
	}
}

// A session's View and Walk leave out what the session may not read, and show the paths of its handle.
func TestViewPermissions(t *testing.T) {
	ctx, m, s := alone(t, Config{})
	secret := OpCreate("/a/secret", []byte("s"), Persistent).WithACL(ACL{PermAll &^ PermRead, state.SchemeWorld, "anyone"})
	if _, err := s.Txn(ctx, OpCreate("/a", nil, Persistent), secret, OpCreate("/a/secret/below", nil, Persistent), OpCreate("/a/open", nil, Persistent), OpCreate("/a/secrets", nil, Persistent)); err != nil {
		t.Fatal(err)
	}
	walked := func(v *View, root string) string {
		var paths []string
		for z, err := range v.Walk(root) {
			if err != nil {
				t.Error(err)
			}
			paths = append(paths, z.Path)
		}
		return strings.Join(paths, " ")
	}
	for name, c := range map[string]struct {
		view func(func(*View) error) error
		root string
		want string
		code Code
	}{
		"session": {func(fn func(*View) error) error { return s.View(ctx, fn) }, "/a", "/a /a/open /a/secrets", ErrNoAuth},
		"sub":     {func(fn func(*View) error) error { return s.Sub("/a").View(ctx, fn) }, "/", "/ /open /secrets", ErrNoNode},
		"member":  {func(fn func(*View) error) error { return m.View(ctx, fn) }, "/a", "/a /a/open /a/secret /a/secret/below /a/secrets", 0},
	} {
		if err := c.view(func(v *View) error {
			if got := walked(v, c.root); got != c.want {
				t.Errorf("%s: %s, want %s", name, got, c.want)
			}
			if _, err := v.Get("/a/secret"); err != nil && CodeOf(err) != c.code || err == nil && c.code != 0 {
				t.Errorf("%s: %v, want %v", name, err, c.code)
			}
			return nil
		}); err != nil {
			t.Error(err)
		}
	}
}

func TestErrors(t *testing.T) {
	if !errors.Is(&Error{Op: "get", Path: "/a", Code: ErrNoNode}, ErrNoNode) {
		t.Error("an Error does not match its code")
	}
	api, err := os.ReadFile("internal/house/testdata/api/zk.txt")
	if err != nil {
		t.Fatal(err)
	}
	codes := regexp.MustCompile(`(?m)^const (Err\w+) \w*\.?Code = (-\d+)$`).FindAllStringSubmatch(string(api), -1)
	if len(codes) < 40 {
		t.Errorf("%d codes", len(codes))
	}
	for _, c := range codes {
		n, _ := strconv.Atoi(c[2])
		if text := Code(n).Error(); text == "" || strings.HasPrefix(text, "code ") {
			t.Errorf("%s has no text", c[1])
		}
	}
	if got := Code(-999).Error(); got != "code -999" {
		t.Errorf("%q", got)
	}
	e := &TxnError{Index: 1, Steps: []error{ErrRolledBack, &Error{Op: "set", Code: ErrBadVersion}, ErrInconsistent}}
	if !errors.Is(e, ErrBadVersion) || errors.Is(e, ErrRolledBack) {
		t.Errorf("%v", e)
	}
}
