// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"archive/zip"
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/transport/memnet"
	"github.com/zk/zk/zktest"
)

func backup(t *testing.T, ctx context.Context, m *zk.Member) []byte {
	t.Helper()
	var b bytes.Buffer
	_, err := m.Backup(ctx, &b)
	must(t, err)
	return b.Bytes()
}

// contents lists paths with their data, other than what belongs to the
// ensemble.
func contents(t *testing.T, ctx context.Context, m *zk.Member) (list []string) {
	t.Helper()
	must(t, m.View(ctx, func(v *zk.View) error {
		for z, err := range v.Walk("/") {
			if err != nil {
				return err
			}
			if z.Path != "/zookeeper/config" {
				list = append(list, fmt.Sprintf("%s=%d:%.20q v%d", z.Path, len(z.Data), z.Data, z.Stat.Version))
			}
		}
		return nil
	}))
	return list
}

// sameEverywhere fails unless all members have the same state.
func sameEverywhere(t *testing.T, ctx context.Context, c *zktest.Cluster) {
	t.Helper()
	must(t, c.Quiesce(ctx))
	want, _ := c.Member(0).Digest()
	for i := range c.Len() {
		if got, z := c.Member(i).Digest(); got != want {
			t.Errorf("member %d has digest %x at %v, member 0 %x", i, got, z, want)
		}
	}
}

// A restore through any member takes effect on all at once. Later writes and
// ephemerals are gone. Watchers get the changes and then the end of their
// session. Lock holders lose their locks, and no fencing token is issued twice
// (D10, HELD-S2, P18).
func TestRestoreReplacesTheTreeOnAllMembers(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Leader(t, ctx, c)
		f := (l + 1) % 3
		s := rig.Session(t, ctx, c.Member(l))
		for _, p := range []string{"/kept", "/changed", "/gone", "/dir", "/dir/a"} {
			rig.Create(t, ctx, s, p, zk.Persistent)
		}
		for i := range 3 { // more than one part
			_, err := s.Create(ctx, fmt.Sprint("/big/", i), bytes.Repeat([]byte{'x'}, 1<<20), zk.Parents)
			must(t, err)
		}
		rig.Create(t, ctx, s, "/dir/eph", zk.Ephemeral)
		lock := recipes.NewLock(s, "/lock")
		held, err := lock.Acquire(ctx)
		must(t, err)
		want := contents(t, ctx, c.Member(l))
		want = slices.DeleteFunc(want, func(s string) bool { return strings.HasPrefix(s, "/dir/eph") || strings.HasPrefix(s, "/lock/") })
		saved := backup(t, ctx, c.Member(l))
		// A later holder of the lock has a later token.
		must(t, held.Release(ctx))
		held, err = lock.Acquire(ctx)
		must(t, err)
		_, err = s.Set(ctx, "/changed", []byte("later"), zk.AnyVersion)
		must(t, err)
		must(t, s.Delete(ctx, "/gone", zk.AnyVersion))
		rig.Create(t, ctx, s, "/new", zk.Persistent)
		rig.Create(t, ctx, s, "/dir/b", zk.Persistent)
		must(t, c.Quiesce(ctx))

		type heard struct {
			m *zk.Member
			w *zk.Watch
			s *zk.Session
		}
		var watching []heard
		ro := &rig.Conn{Done: make(chan *zk.Call, 1)}
		for i := range 3 {
			ws := rig.Session(t, ctx, c.Member(i))
			w, err := ws.Watch(ctx, "/", zk.WatchSubtree)
			must(t, err)
			watching = append(watching, heard{c.Member(i), w, ws})
		}
		rs, err := c.Member(f).ReadOnlySession(zk.SessionConfig{Events: ro.Hear})
		must(t, err)
		for _, p := range []string{"/kept", "/changed", "/gone", "/new", "/dir"} {
			_, _, _, err := rs.Listener().Stat(ctx, p, true)
			must(t, err)
		}
		_, _, _, err = rs.Listener().List(ctx, "/dir", true)
		must(t, err)
		before := c.Member(f).Applied()

		must(t, c.Member(f).Restore(ctx, iotest.HalfReader(bytes.NewReader(saved))))
		_, config := readAll(t, ctx, c.Member(f), "/zookeeper/config")
		restored := config.Mzxid
		if restored <= before {
			t.Errorf("zxid %v after %v, want a greater one", restored, before)
		}
		sameEverywhere(t, ctx, c)
		for i := range 3 {
			if got := contents(t, ctx, c.Member(i)); !slices.Equal(got, want) {
				t.Errorf("member %d has\n%q, want\n%q", i, got, want)
			}
			if st := c.Member(i).Stats(); st.Sessions != 0 || st.Ephemerals != 0 {
				t.Errorf("member %d: %d sessions, %d ephemerals; want none", i, st.Sessions, st.Ephemerals)
			}
			text, _ := readAll(t, ctx, c.Member(i), "/zookeeper/config")
			if strings.Count(text, "server.") != 3 || !strings.Contains(text, fmt.Sprintf("version=%x", int64(restored))) {
				t.Errorf("member %d shows the configuration %q, want 3 servers and version=%x", i, text, int64(restored))
			}
		}
		<-held.Lost()
		if held.Valid() {
			t.Error("the lock is still valid, want it lost")
		}
		for i, h := range watching {
			var got []string
			for ev := range h.w.Events() {
				got = append(got, rig.Printed(ev))
			}
			all := strings.Join(got, " ")
			for _, ev := range []string{"3:/changed", "1:/gone", "2:/new", "2:/dir/b", "2:/dir/eph"} {
				if !strings.Contains(all+" ", ev+" ") {
					t.Errorf("member %d: %s is missing in %q", i, ev, all)
				}
			}
			if strings.Contains(all, "/kept") || got[len(got)-1] != "session:expired" {
				t.Errorf("member %d heard %q; want nothing of /kept, and session:expired last", i, all)
			}
			<-h.s.Done()
			rig.Wants(t, h.s.Err(), zk.ErrSessionExpired)
		}
		ro.Pump()
		var got []string
		for _, f := range ro.Sent {
			got = append(got, f.Text)
		}
		slices.Sort(got)
		if all := strings.Join(got, " "); all != "1:/gone 2:/new 3:/changed 4:/dir" {
			t.Errorf("the read-only session heard %q, want %q", all, "1:/gone 2:/new 3:/changed 4:/dir")
		}
		if rs.Err() != nil {
			t.Errorf("the read-only session ended: %v", rs.Err())
		}

		again, err := recipes.NewLock(c.Member(l), "/lock").Acquire(ctx)
		must(t, err)
		if again.Token() <= held.Token() || again.Token() <= zk.Token(restored) {
			t.Errorf("token %v after %v, want one above that and %v", again.Token(), held.Token(), restored)
		}
		must(t, again.Release(ctx))
		for _, compact := range []bool{false, true} { // from the log, and from a snapshot
			if compact {
				must(t, c.Member(f).Compact(ctx))
			}
			for i := range 3 {
				must(t, c.Crash(i))
			}
			for i := range 3 {
				must(t, c.Restart(ctx, i))
			}
			for i := range 3 {
				must(t, c.Member(i).Ready(ctx))
			}
			sameEverywhere(t, ctx, c)
			if got := contents(t, ctx, c.Member(f)); !slices.Equal(without(got, "/lock"), without(want, "/lock")) || c.Member(f).Applied() < restored {
				t.Errorf("after a restart: %q at %v; want %q, apart from /lock, at %v or later", got, c.Member(f).Applied(), want, restored)
			}
		}
	})
}

func without(list []string, prefix string) []string {
	return slices.DeleteFunc(slices.Clone(list), func(s string) bool { return strings.HasPrefix(s, prefix) })
}

func readAll(t *testing.T, ctx context.Context, m *zk.Member, path string) (data string, st zk.Stat) {
	t.Helper()
	must(t, m.View(ctx, func(v *zk.View) error {
		z, err := v.Get(path)
		data, st = z.Data, z.Stat
		return err
	}))
	return data, st
}

// A backup that is damaged, truncated, of a newer format or not a backup is
// refused before anything is written. So is one whose reader fails.
func TestRestoreRefusesDamage(t *testing.T) {
	ctx, m, s := rig.Single(t, zk.Config{})
	for i := range 50 {
		_, err := s.Create(ctx, fmt.Sprint("/n/", i), []byte("data"), zk.Parents)
		must(t, err)
	}
	saved := backup(t, ctx, m)
	before, zxid := contents(t, ctx, m), m.Applied()
	refused := func(what string, r io.Reader, want zk.Code) {
		t.Helper()
		if err := m.Restore(ctx, r); !errors.Is(err, want) || zk.MaybeApplied(err) {
			t.Errorf("%s: %v, want %v", what, err, want)
		}
	}
	for i := 0; i < len(saved); i += 7 {
		bad := bytes.Clone(saved)
		bad[i] ^= 0x10
		err := m.Restore(ctx, bytes.NewReader(bad))
		if !errors.Is(err, zk.ErrDataInconsistency) && !errors.Is(err, zk.ErrUnimplemented) {
			t.Fatalf("byte %d: %v, want ErrDataInconsistency or ErrUnimplemented", i, err)
		}
		refused("cut short", bytes.NewReader(saved[:i]), zk.ErrDataInconsistency)
	}
	refused("something behind", io.MultiReader(bytes.NewReader(saved), strings.NewReader("x")), zk.ErrDataInconsistency)
	refused("text", strings.NewReader(strings.Repeat("no backup at all ", 100)), zk.ErrDataInconsistency)
	newer := bytes.Clone(saved)
	newer[bytes.IndexByte(saved, '\n')+1]++
	refused("newer", bytes.NewReader(newer), zk.ErrUnimplemented)
	refused("nil", nil, zk.ErrBadArguments)
	broken := errors.New("broken pipe")
	r := io.MultiReader(bytes.NewReader(saved[:100]), iotest.ErrReader(broken))
	if err := m.Restore(ctx, r); !errors.Is(err, broken) || !errors.Is(err, zk.ErrStream) {
		t.Errorf("a reader that fails: %v, want %v and ErrStream", err, broken)
	}
	ended, cancel := context.WithCancel(ctx)
	r = io.MultiReader(bytes.NewReader(saved[:100]), readerFunc(func([]byte) (int, error) { cancel(); return 0, nil }))
	if err := m.Restore(ended, r); !errors.Is(err, context.Canceled) || !errors.Is(err, zk.ErrUnavailable) {
		t.Errorf("an ended context: %v, want context.Canceled and ErrUnavailable", err)
	}
	if after, z := contents(t, ctx, m), m.Applied(); !slices.Equal(after, before) || z != zxid { // the digest changes with the time, too
		t.Errorf("the state has changed, from %q at %v to %q at %v", before, zxid, after, z)
	}
	if s.Err() != nil || s.State() != zk.StateActive {
		t.Errorf("the session is %v, want active without an error", s.State())
	}
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

// A backup can be restored into another ensemble, which keeps its identity.
func TestRestoreIntoAnotherEnsemble(t *testing.T) {
	ctx, from, s := rig.Single(t, zk.Config{})
	rig.Create(t, ctx, s, "/a/b", zk.Parents)
	for range 30 {
		_, err := s.Set(ctx, "/a/b", []byte("x"), zk.AnyVersion)
		must(t, err)
	}
	saved := backup(t, ctx, from)
	_, to, other := rig.Single(t, zk.Config{})
	// By chance both ensembles have the same zxids.
	rig.Create(t, ctx, other, "/a/c", zk.Parents)
	for range 30 {
		_, err := other.Set(ctx, "/a/c", []byte("y"), zk.AnyVersion)
		must(t, err)
	}
	w := &rig.Conn{Done: make(chan *zk.Call, 1)}
	rs, err := to.ReadOnlySession(zk.SessionConfig{Events: w.Hear})
	must(t, err)
	_, _, _, err = rs.Listener().List(ctx, "/a", true)
	must(t, err)
	cluster := to.ClusterID()
	must(t, to.Restore(ctx, bytes.NewReader(saved)))
	w.Session = rs
	w.Expect(t, "the difference", "4:/a")
	if to.ClusterID() != cluster || cluster == from.ClusterID() || !slices.Equal(contents(t, ctx, to), contents(t, ctx, from)) {
		t.Errorf("got %v, %q, want the ensemble's own id %v and the contents of the backup", to.ClusterID(), contents(t, ctx, to), cluster)
	}
	if text, st := readAll(t, ctx, to, "/zookeeper/config"); text != "" || st.Version != 0 && st.Version != -1 {
		t.Errorf("config shows %q, %+v; want no text at version 0 or -1", text, st)
	}
	if to.Applied() <= from.Applied() {
		t.Errorf("zxid is %v after %v, want a greater one", to.Applied(), from.Applied())
	}
}

// A canceled restore changes nothing. It blocks no other restore, and no
// snapshot for long.
func TestCanceledRestoreChangesNothing(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Leader(t, ctx, c)
		s := rig.Session(t, ctx, c.Member(l))
		for i := range 4 {
			_, err := s.Create(ctx, fmt.Sprint("/big/", i), bytes.Repeat([]byte{'x'}, 1<<20), zk.Parents)
			must(t, err)
		}
		saved := backup(t, ctx, c.Member(l))
		rig.Create(t, ctx, s, "/later", zk.Persistent)
		f := (l + 1) % 3
		m := c.Member(f)
		c.Isolate(f)
		short, cancel := context.WithTimeout(ctx, 3*time.Second)
		defer cancel()
		if err := m.Restore(short, bytes.NewReader(saved)); !errors.Is(err, context.DeadlineExceeded) || zk.MaybeApplied(err) {
			t.Errorf("without a leader: %v; want context.DeadlineExceeded, certainly not applied", err)
		}
		// The part that was in flight is committed, and nothing else.
		c.Heal()
		must(t, m.Ready(ctx))
		must(t, c.Member(l).Compact(ctx))
		if _, ok, err := s.Exists(ctx, "/later"); !ok || err != nil || s.Err() != nil {
			t.Errorf("the state has changed: %v, %v", err, s.Err())
		}
		// Of two concurrent restores one takes effect, or both do, one after
		// the other.
		errs := make(chan error, 2)
		for _, i := range []int{0, 1} {
			go func() { errs <- c.Member(i).Restore(ctx, bytes.NewReader(saved)) }()
		}
		done := 0
		for range 2 {
			if err := <-errs; err == nil {
				done++
			} else if !errors.Is(err, zk.ErrThrottled) {
				t.Errorf("two at once: %v, want ErrThrottled", err)
			}
		}
		if done == 0 {
			t.Error("both restores were refused, want one to succeed")
		}
		sameEverywhere(t, ctx, c)
		if got := contents(t, ctx, m); len(got) == 0 || slices.ContainsFunc(got, func(s string) bool { return strings.HasPrefix(s, "/later") }) {
			t.Errorf("got %q, want znodes, and none of /later", got)
		}
		must(t, c.Member(l).Compact(ctx))
	})
}

// A backup returns its writer's error, or the error of a canceled context.
func TestBackupReturnsWriterAndContextErrors(t *testing.T) {
	ctx, m, s := rig.Single(t, zk.Config{})
	rig.Create(t, ctx, s, "/a", zk.Persistent)
	broken := errors.New("broken pipe")
	if _, err := m.Backup(ctx, writerFunc(func([]byte) (int, error) { return 0, broken })); !errors.Is(err, broken) || !errors.Is(err, zk.ErrStream) {
		t.Errorf("a writer that fails: %v, want %v and ErrStream", err, broken)
	}
	if _, err := m.Backup(ctx, writerFunc(func(p []byte) (int, error) { return len(p) / 2, nil })); !errors.Is(err, io.ErrShortWrite) {
		t.Errorf("a writer that writes half: %v, want io.ErrShortWrite", err)
	}
	cause := errors.New("no time")
	ended, cancel := context.WithCancelCause(ctx)
	_, err := m.Backup(ended, writerFunc(func(p []byte) (int, error) { cancel(cause); return len(p), nil }))
	if !errors.Is(err, context.Canceled) || !errors.Is(err, cause) || !errors.Is(err, zk.ErrUnavailable) {
		t.Errorf("an ended context: %v; want context.Canceled, ErrUnavailable and the cause %v", err, cause)
	}
	_, err = m.Backup(ctx, nil)
	rig.Wants(t, err, zk.ErrBadArguments)
	if kept := m.Stats().KeptBytes; kept != 0 {
		t.Errorf("%d bytes are kept, want 0", kept)
	}
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

// Members crash, restart and try to take snapshots during a restore. All reach
// the same state, because none takes a snapshot before the restore has taken
// effect (D33).
func TestRestoreSurvivesCrashes(t *testing.T) {
	testsize.SkipByDefault(t, "it opens an ensemble for each of many cases")
	var parts atomic.Int64
	var cut func()
	base := zk.Config{}
	base.Hooks.OpDone = func(i zk.OpInfo) {
		if i.Op == "restore" && parts.Add(1) == 3 {
			cut()
		}
	}
	rig.Bubble(t, 3, zktest.Config{Base: base}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Leader(t, ctx, c)
		f, other := (l+1)%3, (l+2)%3
		cut = func() { c.Isolate(f) }
		s := rig.Session(t, ctx, c.Member(l))
		for i := range 6 {
			_, err := s.Create(ctx, fmt.Sprint("/big/", i), bytes.Repeat([]byte{'x'}, 1<<20), zk.Parents)
			must(t, err)
		}
		saved := backup(t, ctx, c.Member(l))
		rig.Create(t, ctx, s, "/later", zk.Persistent)
		done := make(chan error, 1)
		go func() { done <- c.Member(f).Restore(ctx, bytes.NewReader(saved)) }()
		rig.Eventually(t, "parts are under way", func() bool { return parts.Load() == 3 })
		for _, i := range []int{l, other} {
			short, cancel := context.WithTimeout(ctx, 2*time.Second)
			if err := c.Member(i).Compact(short); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("a snapshot amid a restore: %v, want context.DeadlineExceeded", err)
			}
			cancel()
		}
		must(t, c.Crash(other))
		must(t, c.Restart(ctx, other))
		must(t, c.Member(other).Ready(ctx))
		if got := contents(t, ctx, c.Member(other)); !slices.ContainsFunc(got, func(s string) bool { return strings.HasPrefix(s, "/later") }) {
			t.Error("a part has changed something")
		}
		c.Heal()
		must(t, <-done)
		sameEverywhere(t, ctx, c)
		for i := range 3 {
			must(t, c.Member(i).Compact(ctx))
			if got := contents(t, ctx, c.Member(i)); slices.ContainsFunc(got, func(s string) bool { return strings.HasPrefix(s, "/later") }) {
				t.Errorf("member %d has %q, want nothing of /later", i, got)
			}
		}
	})
}

// After the restore of a backup whose clock was ahead, timestamps advance at
// nearly full speed, and members name the difference (D19).
func TestTimestampsKeepTheirPaceAfterRestoreFromTheFuture(t *testing.T) {
	testsize.LongOnly(t, "little happens for long")
	var saved []byte
	rig.Bubble(t, 1, zktest.Config{Base: zk.Config{Now: func() time.Time { return time.Now().Add(8 * time.Minute) }}}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		rig.Create(t, ctx, rig.Session(t, ctx, c.Member(0)), "/old", zk.Persistent)
		saved = backup(t, ctx, c.Member(0))
	})
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		must(t, c.Member((rig.Leader(t, ctx, c)+1)%3).Restore(ctx, bytes.NewReader(saved)))
		s := rig.Session(t, ctx, c.Member(0))
		_, old := readAll(t, ctx, c.Member(0), "/old")
		last := old.Ctime
		for i := range 3 {
			time.Sleep(time.Minute) // of the bubble
			st := rig.Create(t, ctx, s, fmt.Sprint("/", i), zk.Persistent).Stat
			if took := st.Ctime.Sub(last); took < 59900*time.Millisecond {
				t.Errorf("created at %v, a minute after %v; want at least 59.9s between them", st.Ctime, last)
			}
			last = st.Ctime
		}
		wantsWarning(t, ctx, c.Member(0), "ahead of this member's clock")
	})
}

// A member that dies in the middle of a restore leaves nothing behind for long,
// even if nothing else is written.
func TestRestoreOfACrashedMemberIsCleanedUp(t *testing.T) {
	var parts atomic.Int64
	var cut func()
	base := zk.Config{}
	base.Hooks.OpDone = func(i zk.OpInfo) {
		if i.Op == "restore" && parts.Add(1) == 2 {
			cut()
		}
	}
	rig.Bubble(t, 3, zktest.Config{Base: base}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		l := rig.Leader(t, ctx, c)
		f := (l + 1) % 3
		cut = func() { c.Isolate(f) }
		s := rig.Session(t, ctx, c.Member(l))
		for i := range 4 {
			_, err := s.Create(ctx, fmt.Sprint("/big/", i), bytes.Repeat([]byte{'x'}, 1<<20), zk.Parents)
			must(t, err)
		}
		saved := backup(t, ctx, c.Member(l))
		done := make(chan error, 1)
		go func() { done <- c.Member(f).Restore(ctx, bytes.NewReader(saved)) }()
		rig.Eventually(t, "parts are under way", func() bool { return parts.Load() == 2 })
		must(t, c.Crash(f))
		rig.Wants(t, <-done, zk.ErrClosed)
		before := c.Member(l).Applied()
		began := time.Now()
		must(t, c.Member(l).Compact(ctx))
		if took := time.Since(began); took < 30*time.Second || took > 2*time.Minute {
			t.Errorf("a snapshot waited %v, want 30s to 2m", took)
		}
		if z := c.Member(l).Applied(); z > before+2 {
			t.Errorf("%v after %v, want at most %v", z, before, before+2)
		}
		must(t, s.Sync(ctx))
		c.Heal()
	})
}

// files lists the contents of a directory, with their modification times.
func files(t *testing.T, dir string) map[string]string {
	t.Helper()
	found := map[string]string{}
	must(t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		b, err := os.ReadFile(path)
		must(t, err)
		info, err := d.Info()
		must(t, err)
		found[path] = info.ModTime().String() + string(b)
		return nil
	}))
	return found
}

// Inspect reads the directory of a running or stopped member, and does not
// change it.
func TestInspectReadsADirectoryWithoutChangingIt(t *testing.T) {
	ctx, dir := t.Context(), t.TempDir()
	m := rig.Open(t, zk.Config{ID: "a", Dir: dir})
	s := rig.Session(t, ctx, m)
	rig.Create(t, ctx, s, "/app", zk.Persistent)
	must(t, m.Compact(ctx))
	rig.Create(t, ctx, s, "/app/job-", zk.Sequential|zk.Ephemeral)
	_, err := s.Set(ctx, "/app", []byte("new"), 7)
	rig.Wants(t, err, zk.ErrBadVersion)
	last, err := s.Set(ctx, "/app", []byte("new"), 0)
	must(t, err)

	look := func(running bool) {
		t.Helper()
		var asked []string
		in, err := zk.Inspect(ctx, dir, func(r zk.LoggedRequest) error {
			line := fmt.Sprintf("%s %d", r.What, r.Code)
			for i, o := range r.Ops {
				line += " " + o.Name() + " " + o.Path()
				if r.Paths != nil {
					line += " " + r.Paths[i]
				}
			}
			asked = append(asked, line)
			if r.Index == 0 || r.Term == 0 || len(r.Ops) > 0 && (r.Zxid == 0 || r.Session == 0 || r.Member != "a" || time.Since(r.Time) > time.Hour) {
				t.Errorf("got %+v, want an index and a term, and for a write a zxid, a session, member a and a recent time", r)
			}
			return nil
		})
		must(t, err)
		if in.Kind != "member" || in.Running != running || in.Member != "a" || in.Layout != 2 || in.Format < 3 || in.Zxid < last.Mzxid || in.Index != in.Last || in.Znodes < 5 || in.Bytes == 0 ||
			len(in.Peers) != 1 || in.Peers[0].ID != "a" || in.Ensemble == "" || len(in.Snapshots) != 1 || in.Snapshots[0].Err != nil || in.Snapshots[0].Bytes == 0 {
			t.Errorf("got %+v, want the description of member a's directory", in)
		}
		if in.Ephemerals != 1 || len(in.Sessions) != 1 || in.Sessions[0].Ephemerals != 1 {
			t.Errorf("%d ephemerals, sessions %+v; want one ephemeral of one session", in.Ephemerals, in.Sessions)
		}
		for _, want := range []string{"txn 0 create /app/job- /app/job-0000000000", "txn -103 set /app ", "txn 0 set /app /app"} {
			if !slices.Contains(asked, want) {
				t.Errorf("%q is not in %q", want, asked)
			}
		}
	}
	look(true)
	must(t, m.Close())
	before := files(t, dir)
	look(false)
	if !maps.Equal(before, files(t, dir)) {
		t.Error("something was written")
	}
	stop := errors.New("enough")
	if _, err := zk.Inspect(ctx, dir, func(zk.LoggedRequest) error { return stop }); !errors.Is(err, stop) {
		t.Errorf("got %v, want the callback's error", err)
	}
	rig.Open(t, zk.Config{ID: "a", Dir: dir})
}

// Inspect also reads a snapshot under any name, a log, one segment of it, and a
// backup.
func TestInspectReadsSnapshotsLogsAndBackups(t *testing.T) {
	ctx, dir := t.Context(), t.TempDir()
	at := func(name ...string) string { return filepath.Join(dir, filepath.Join(name...)) }
	m := rig.Open(t, zk.Config{ID: "a", Dir: at("m")})
	s := rig.Session(t, ctx, m)
	for i := range 6 { // more than a segment
		_, err := s.Create(ctx, fmt.Sprint("/n", i), bytes.Repeat([]byte{'x'}, 1<<20), zk.Persistent)
		must(t, err)
	}
	must(t, m.Compact(ctx))
	var backup bytes.Buffer
	_, err := m.Backup(ctx, &backup)
	must(t, err)
	must(t, m.Close())
	must(t, os.WriteFile(at("backup"), backup.Bytes(), 0o600))
	snapshots, err := filepath.Glob(at("m", "snapshots", "*.snapshot"))
	must(t, err)
	must(t, os.Rename(snapshots[0], at("renamed")))
	for path, want := range map[string]string{
		at("renamed"): "snapshot", at("backup"): "backup", at("m", "log"): "log", at("m", "log", "1.segment"): "log", at("m", "log", "2.segment"): "log",
	} {
		asked := 0
		in, err := zk.Inspect(ctx, path, func(r zk.LoggedRequest) error { asked++; return nil })
		if err != nil || in.Kind != want || (want == "log") != (asked > 0 && in.Last >= in.First && in.First > 0) || want != "log" && in.Znodes < 10 || in.Time.IsZero() {
			t.Errorf("%s: %+v, %d requests, %v; want kind %s with its content and a time", path, in, asked, err, want)
		}
	}
	must(t, os.Mkdir(at("empty"), 0o700))
	for path, want := range map[string]zk.Code{at("empty"): zk.ErrNoNode, at("none"): zk.ErrNoNode, at("m", "LOCK"): zk.ErrDataInconsistency} {
		_, err := zk.Inspect(ctx, path, nil)
		rig.Wants(t, err, want)
	}
}

// Inspect reports which part of a directory is damaged, and what the others
// contain.
func TestInspectNamesTheDamagedPart(t *testing.T) {
	ctx, dir := t.Context(), t.TempDir()
	m := rig.Open(t, zk.Config{ID: "a", Dir: dir})
	s := rig.Session(t, ctx, m)
	rig.Create(t, ctx, s, "/kept", zk.Persistent)
	must(t, m.Compact(ctx))
	for i := range 20 {
		rig.Create(t, ctx, s, fmt.Sprint("/late-", i), zk.Persistent)
	}
	must(t, m.Close())
	snapshots, err := filepath.Glob(filepath.Join(dir, "snapshots", "*.snapshot"))
	must(t, err)
	for _, path := range []string{filepath.Join(dir, "raft.db"), filepath.Join(dir, "log", "1.segment"), snapshots[0]} {
		whole, err := os.ReadFile(path)
		must(t, err)
		damaged := bytes.Clone(whole)
		damaged[300] ^= 1
		if strings.HasSuffix(path, "raft.db") {
			damaged = damaged[:len(damaged)/2]
		}
		must(t, os.WriteFile(path, damaged, 0o600))
		in, err := zk.Inspect(ctx, dir, nil)
		rig.Wants(t, err, zk.ErrDataInconsistency)
		if name := filepath.Base(path); name == "raft.db" && in.Znodes < 20 || name == "1.segment" && (in.Znodes == 0 || in.Znodes > 20) || path == snapshots[0] && in.Znodes < 20 {
			t.Errorf("%s: got %+v, %v, want the znodes that this file has", name, in, err)
		}
		must(t, os.WriteFile(path, whole, 0o600))
	}
	_, err = zk.Inspect(ctx, dir, nil)
	must(t, err)
}

// Inspect reads what released versions have written.
func TestInspectReadsAllReleasedFormats(t *testing.T) {
	if binary.NativeEndian.Uint16([]byte{1, 0}) != 1 {
		t.Skip("bbolt's files are for machines of one byte order")
	}
	for layout, name := range []string{1: "../../../testdata/formats/member-v1.zip", 2: "../../../testdata/formats/member-v2.zip"} {
		if name == "" {
			continue
		}
		r, err := zip.OpenReader(name)
		must(t, err)
		defer r.Close()
		dir := t.TempDir()
		must(t, os.CopyFS(dir, r))
		requests := 0
		in, err := zk.Inspect(t.Context(), dir, func(zk.LoggedRequest) error { requests++; return nil })
		if err != nil || in.Layout != layout || in.Member != "m" || in.Znodes < 80 || requests < 80 {
			t.Errorf("%s: %+v, %d requests, %v; want layout %v, member m, and at least 80 znodes and requests", name, in, requests, err, layout)
		}
	}
}

// Inspect succeeds at any time while the member writes and takes snapshots.
func TestInspectWorksDuringWrites(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	dir := t.TempDir()
	m := rig.Open(t, zk.Config{ID: "a", Dir: dir, SnapshotBytes: 1 << 20})
	s := rig.Session(t, ctx, m)
	rig.Create(t, ctx, s, "/n", zk.Persistent)
	done := make(chan error)
	go func() {
		for ctx.Err() == nil {
			if _, err := s.Set(ctx, "/n", make([]byte, 100<<10), zk.AnyVersion); err != nil && ctx.Err() == nil {
				done <- err
				return
			}
		}
		done <- nil
	}()
	before := zk.Zxid(0)
	for range 8 {
		in, err := zk.Inspect(ctx, dir, nil)
		if err != nil || !in.Running || in.Zxid < before {
			t.Errorf("after %v: %+v, %v; want a running member at that zxid or later", before, in, err)
		}
		before = in.Zxid
	}
	cancel()
	must(t, <-done)
}

// Two of three voters are lost permanently. The third one's data becomes a new
// ensemble. The others rejoin under their old ids with empty directories. A
// member with an old directory cannot disturb it.
func TestRecoverMakesANewEnsembleFromOneMember(t *testing.T) {
	testsize.SkipByDefault(t, "it restarts members on disks, in real time")
	ctx, cancel := context.WithTimeout(t.Context(), hangTimeout)
	defer cancel()
	dir, network := t.TempDir(), memnet.New(1)
	open := func(id, at string) *zk.Member {
		m, err := zk.Open(ctx, zk.Config{ID: id, Dir: filepath.Join(dir, at), Peers: voters("a", "b", "c"), Transport: network.Host(id), Logger: slog.New(slog.DiscardHandler)})
		must(t, err)
		t.Cleanup(func() { m.Close() })
		return m
	}
	a, b, c := open("a", "a"), open("b", "b"), open("c", "c")
	s := rig.Session(t, ctx, c) // Recover would wait out a session of another member
	for i := range 300 {        // some in a snapshot, some in the log
		rig.Create(t, ctx, s, fmt.Sprint("/app/", i), zk.Parents)
		if i == 200 {
			must(t, c.Compact(ctx))
		}
	}
	rig.Create(t, ctx, s, "/app/here", zk.Ephemeral)
	beforeLast := time.Now()
	last, err := s.Set(ctx, "/app/299", []byte("acknowledged"), zk.AnyVersion)
	must(t, err)
	must(t, rig.Session(t, ctx, c).Sync(ctx)) // an acknowledged write is on two disks, perhaps not on this one
	old := c.ClusterID()
	for _, m := range []*zk.Member{a, b, c} {
		must(t, m.Close())
	}

	found, err := zk.Recover(ctx, filepath.Join(dir, "c"), zk.Config{Dir: filepath.Join(dir, "c2")})
	must(t, err)
	if found.Member != "c" || found.Zxid < last.Mzxid || found.Index == 0 || found.Term == 0 || found.Znodes < 302 || beforeLast.Sub(found.Time) > time.Minute {
		t.Errorf("found %+v; want member c at %v or later, with an index, a term, a recent time and at least 302 znodes", found, last.Mzxid)
	}
	c = open("c", "c2")
	for _, m := range []*zk.Member{c, open("a", "a2"), open("b", "b2")} {
		must(t, m.Ready(ctx))
		s := rig.Session(t, ctx, m)
		names, _, err := s.Children(ctx, "/app")
		must(t, err)
		data, _, err := s.Get(ctx, "/app/299")
		must(t, err)
		if len(names) != 300 || string(data) != "acknowledged" || m.ClusterID() == old {
			t.Errorf("%s has %d znodes, %q, and is of %s; want 300, \"acknowledged\", and another ensemble than %s", m.ID(), len(names), data, m.ClusterID(), old)
		}
		if st := rig.Create(t, ctx, s, "/after-"+m.ID(), zk.Persistent).Stat; st.Czxid <= last.Mzxid {
			t.Errorf("%v comes after %v, want a greater zxid", st.Czxid, last.Mzxid)
		}
	}
	for have := []zk.MemberInfo(nil); len(have) != 3 || !have[0].Voter || !have[1].Voter || !have[2].Voter; {
		have, err = c.Members(ctx)
		must(t, err)
	}

	must(t, c.Close())
	late := open("c", "c")
	select {
	case <-late.Done():
		rig.Wants(t, late.Err(), zk.ErrClusterMismatch)
	case <-ctx.Done():
		t.Error("the old member runs on")
	}
}

// A refused Recover changes nothing, says what is wrong, and leaves no partial
// member.
func TestRefusedRecoverChangesNothing(t *testing.T) {
	ctx, dir := t.Context(), t.TempDir()
	at := func(name string) string { return filepath.Join(dir, name) }
	m := rig.Open(t, zk.Config{ID: "m", Dir: at("m")})
	checkWrites(t, m, "/there")
	f, err := os.Create(at("backup"))
	must(t, err)
	_, err = m.Backup(ctx, f)
	must(t, err)
	must(t, f.Close())
	whole, err := os.ReadFile(at("backup"))
	must(t, err)
	must(t, os.WriteFile(at("half"), whole[:len(whole)/2], 0o600))
	must(t, os.WriteFile(at("more"), append(whole, 'x'), 0o600))
	must(t, os.Mkdir(at("empty"), 0o700))
	stopped, cancel := context.WithCancel(ctx)
	cancel()
	for name, x := range map[string]struct {
		ctx      context.Context
		from, to string
		want     zk.Code
	}{
		"nothing there":      {ctx, "none", "new", zk.ErrNoNode},
		"no member":          {ctx, "empty", "new", zk.ErrNoNode},
		"it runs":            {ctx, "m", "new", zk.ErrLocked},
		"half a backup":      {ctx, "half", "new", zk.ErrDataInconsistency},
		"more than a backup": {ctx, "more", "new", zk.ErrDataInconsistency},
		"no room":            {ctx, "backup", "m", zk.ErrNodeExists},
		"no time":            {stopped, "backup", "new", zk.ErrUnavailable},
	} {
		_, err := zk.Recover(x.ctx, at(x.from), zk.Config{Dir: at(x.to)})
		rig.Wants(t, err, x.want)
		if zk.CodeOf(err) != x.want {
			t.Errorf("%s: got %v, want %v", name, err, x.want)
		}
		if entries, _ := os.ReadDir(at("new")); len(entries) > 0 {
			t.Fatalf("%s: %v is left", name, entries)
		}
	}
	_, err = zk.Recover(ctx, at("backup"), zk.Config{})
	rig.Wants(t, err, zk.ErrBadArguments)

	found, err := zk.Recover(ctx, at("backup"), zk.Config{ID: "n", Dir: at("new")})
	must(t, err)
	if found.Member != "" || found.Zxid == 0 || found.Znodes == 0 {
		t.Errorf("found %+v; want no member, but a zxid and znodes", found)
	}
	n := rig.Open(t, zk.Config{ID: "n", Dir: at("new")})
	if _, ok, err := rig.Session(t, ctx, n).Exists(ctx, "/there"); !ok || err != nil {
		t.Errorf("the znode is gone: %v", err)
	}
}

// If a process stops while Recover moves the new member into place, Recover can
// be called again. A log whose votes are lost does not block it.
func TestInterruptedRecoverCanBeRepeated(t *testing.T) {
	ctx, dir := t.Context(), t.TempDir()
	at := func(name ...string) string { return filepath.Join(dir, filepath.Join(name...)) }
	m := rig.Open(t, zk.Config{ID: "m", Dir: at("m")})
	checkWrites(t, m, "/there")
	must(t, m.Close())
	_, err := zk.Recover(ctx, at("m"), zk.Config{Dir: at("new")})
	must(t, err)
	must(t, os.Mkdir(at("new", "recovering"), 0o700))
	must(t, os.Rename(at("new", "raft.db"), at("new", "recovering", "raft.db"))) // the log was moved first
	_, err = zk.Recover(ctx, at("m"), zk.Config{Dir: at("new")})
	must(t, err)
	n := rig.Open(t, zk.Config{Dir: at("new")})
	if _, ok, err := rig.Session(t, ctx, n).Exists(ctx, "/there"); !ok || err != nil {
		t.Errorf("the znode is gone: %v", err)
	}
	must(t, n.Close())

	must(t, os.Remove(at("new", "raft.db")))
	_, err = zk.Recover(ctx, at("m"), zk.Config{Dir: at("new")})
	rig.Wants(t, err, zk.ErrNodeExists)
}

// A restore can end a session before the call that opens it has returned.
func TestNewSessionOutlastsARestore(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		m := c.Member(0)
		var backup strings.Builder
		_, err := m.Backup(ctx, &backup)
		must(t, err)
		for range 10 {
			var opening sync.WaitGroup
			for range 8 {
				opening.Go(func() {
					for range 10 {
						if _, err := m.NewSession(ctx, zk.SessionConfig{}); err != nil {
							t.Error(err)
						}
					}
				})
			}
			must(t, m.Restore(ctx, strings.NewReader(backup.String())))
			opening.Wait()
		}
	})
}
