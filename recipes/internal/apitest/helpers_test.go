// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"io"
	"iter"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/zktest"
)

// bubble runs fn on an ensemble in virtual time, in parallel with other tests.
// A leaked goroutine fails the test.
func bubble(t *testing.T, members int, cfg zktest.Config, fn func(t *testing.T, ctx context.Context, c *zktest.Cluster)) {
	t.Helper()
	t.Parallel()
	quietBubble(t, members, cfg, fn)
}

// quietBubble is bubble without parallel tests, for those that count goroutines
// or memory, or compare bubbles.
func quietBubble(t *testing.T, members int, cfg zktest.Config, fn func(t *testing.T, ctx context.Context, c *zktest.Cluster)) {
	t.Helper()
	skipOnClients(t)
	if cfg.Base.Logger == nil {
		cfg.Base.Logger = slog.New(slog.DiscardHandler)
	}
	if cfg.Base.ReapInterval == 0 {
		cfg.Base.ReapInterval = time.Second // residue waits for it
	}
	zktest.Run(t, members, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		if *onClients {
			startMoves(t, c)
			ctx = withSources(t, ctx, c)
		}
		fn(t, context.WithValue(ctx, clusterKey{}, c), c)
	})
}

func session(t *testing.T, ctx context.Context, m *zk.Member) *zk.Session {
	t.Helper()
	s, err := newSession(ctx, m, zk.SessionConfig{})
	must(t, err)
	return s
}

// follower returns a member that does not lead.
func follower(t *testing.T, ctx context.Context, c *zktest.Cluster) int {
	t.Helper()
	return (leader(t, ctx, c) + 1) % c.Len()
}

// leaveBehind partitions a member, calls meanwhile, and compacts the others'
// logs. After Heal the member learns of the changes only from a snapshot. far
// is on another member.
func leaveBehind(t *testing.T, ctx context.Context, c *zktest.Cluster, at int, far *zk.Session, meanwhile func()) {
	t.Helper()
	isolateMember(c, at)
	first(t, ctx, far)
	meanwhile()
	forceSnapshot(t, ctx, c, at, far)
}

// first makes a write that the leader will resend to a member that was just
// partitioned, so that later writes are not in that message.
func first(t *testing.T, ctx context.Context, far *zk.Session) {
	t.Helper()
	_, err := far.Txn(ctx)
	must(t, err)
	synctest.Wait()
}

// forceSnapshot compacts the logs of the other members, so that member at needs
// a snapshot. The test fails if none is sent.
func forceSnapshot(t *testing.T, ctx context.Context, c *zktest.Cluster, at int, far *zk.Session) {
	t.Helper()
	sent := snapshotsSent(c)
	t.Cleanup(func() {
		if !t.Failed() {
			eventually(t, "no snapshot was sent", func() bool { return snapshotsSent(c) > sent })
		}
	})
	for range 200 { // more than the trailing log holds
		_, err := far.Txn(ctx)
		must(t, err)
	}
	for i := range c.Len() {
		if i != at {
			must(t, c.Member(i).Compact(ctx))
			c.Network().Reset(zktest.Name(i), zktest.Name(at)) // entries are in flight
		}
	}
}

func snapshotsSent(c *zktest.Cluster) (n int64) {
	for i := range c.Len() {
		n += c.Member(i).Stats().SnapshotsSent
	}
	return n
}

// Nearly every test uses these, so they have short names.
var (
	leader = rig.Leader
	must   = testkit.Must
	wants  = rig.Wants
)

// eventually lets virtual time pass until ok, ten minutes at most. It polls
// less often in a long wait, because ok often costs a round of messages.
var eventually = testkit.Poll(10*time.Millisecond, 10*time.Minute)

// poll is eventually with a bound on how late it notices ok.
func poll(t *testing.T, what string, maxPause time.Duration, ok func() bool) {
	t.Helper()
	for began := time.Now(); time.Since(began) < 10*time.Minute; {
		if ok() {
			return
		}
		time.Sleep(min(max(time.Since(began)/20, 10*time.Millisecond), maxPause))
	}
	t.Fatal(what)
}

// soon waits for ch to deliver, or be closed, while virtual time passes.
func soon[T any](t *testing.T, what string, ch <-chan T) (v T) {
	t.Helper()
	select {
	case v = <-ch:
	case <-time.After(10 * time.Minute):
		t.Fatal(what)
	}
	return v
}

// below returns every znode under path, as member m has it, but for the
// reserved ones.
func below(t *testing.T, ctx context.Context, m *zk.Member, path string) (names []string) {
	t.Helper()
	must(t, m.View(ctx, func(v *zk.View) error {
		for z, err := range v.Walk(path) {
			if errors.Is(err, zk.ErrNoNode) {
				return nil
			}
			if err != nil {
				return err
			}
			if z.Path != path && z.Path != "/zookeeper" && !strings.HasPrefix(z.Path, "/zookeeper/") {
				names = append(names, z.Path)
			}
		}
		return nil
	}))
	return names
}

// residue fails unless the znodes below path and all watches are eventually
// gone.
func residue(t *testing.T, ctx context.Context, c *zktest.Cluster, path string) {
	t.Helper()
	for i := range c.Len() {
		if !c.Up(i) {
			continue
		}
		var left []string
		var watches int64
		began, pause := time.Now(), 10*time.Millisecond
		for ; ; time.Sleep(pause) {
			left = below(t, ctx, c.Member(i), path)
			if len(left) == 0 {
				watches = c.Member(i).Stats().Watches
				if watches == 0 {
					break
				}
			}
			pause = min(2*pause, time.Second)
			if time.Since(began) > 5*time.Minute {
				t.Fatalf("member %d has %d watches and %q, want none", i, watches, left)
			}
		}
	}
}

// started runs fn n times concurrently, and returns when all calls are blocked
// or done.
func started(n int, fn func(i int) error) <-chan error {
	done := make(chan error, n)
	for i := range n {
		go func() { done <- fn(i) }()
	}
	synctest.Wait()
	return done
}

// still fails if ch delivers anything within three seconds.
func still[T any](t *testing.T, what string, ch <-chan T) {
	t.Helper()
	time.Sleep(3 * time.Second)
	synctest.Wait()
	select {
	case v := <-ch:
		t.Fatalf("%s: got %v, want nothing", what, v)
	default:
	}
}

// all receives n nils.
func all(t *testing.T, what string, n int, ch <-chan error) {
	t.Helper()
	for range n {
		if err := soon(t, what, ch); err != nil {
			t.Fatalf("%s: got %v, want no error", what, err)
		}
	}
}

// crashLeader crashes the leader, waits for the next one, and returns the old
// one.
func crashLeader(t *testing.T, ctx context.Context, c *zktest.Cluster) int {
	t.Helper()
	l := leader(t, ctx, c)
	must(t, crashMember(c, l))
	leader(t, ctx, c)
	return l
}

// stopwatch returns a function that waits for ch to be closed, and returns when
// that was.
func stopwatch(ch <-chan struct{}) func() time.Time {
	at := make(chan time.Time, 1)
	go func() {
		<-ch
		at <- time.Now()
	}()
	return func() time.Time { return <-at }
}

// logged collects a log.
type logged struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *logged) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *logged) has(part string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Contains(l.text.String(), part)
}

// linesWith returns the lines of the log that contain part.
func (l *logged) linesWith(part string) (lines []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for line := range strings.Lines(l.text.String()) {
		if strings.Contains(line, part) {
			lines = append(lines, line)
		}
	}
	return lines
}

// logTo configures members that write their warnings and errors to w.
func logTo(w io.Writer) zktest.Config {
	return zktest.Config{Base: zk.Config{Logger: slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{Level: slog.LevelWarn}))}}
}

// expire ends a member's shared session, as a long partition would.
func expire(t *testing.T, ctx context.Context, c *zktest.Cluster, i int) {
	t.Helper()
	s, err := source(ctx, c.Member(i)).Session(ctx)
	must(t, err)
	must(t, c.Expire(ctx, s))
}

// bySnapshot calls meanwhile during a partition of member at, which then learns
// of the changes only from a snapshot. far is on another member.
func bySnapshot(t *testing.T, ctx context.Context, c *zktest.Cluster, at int, far *zk.Session, meanwhile func()) {
	t.Helper()
	leaveBehind(t, ctx, c, at, far, meanwhile)
	healCluster(c)
	must(t, c.Quiesce(ctx))
	synctest.Wait()
}

// onThreeSessions runs fn with three sessions that outlive its faults. The
// first is on a follower.
func onThreeSessions(t *testing.T, fn func(t *testing.T, ctx context.Context, c *zktest.Cluster, at int, s [3]*zk.Session)) {
	t.Helper()
	bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		at := follower(t, ctx, c)
		var s [3]*zk.Session
		for i := range s {
			var err error
			s[i], err = newSession(ctx, c.Member((at+i)%3), zk.SessionConfig{Timeout: time.Minute})
			must(t, err)
		}
		fn(t, ctx, c, at, s)
	})
}

// leaderDiesAfterCommit crashes the leader after it has committed call's write
// on member 0, and before it replies.
func leaderDiesAfterCommit(t *testing.T, ctx context.Context, c *zktest.Cluster, what string, call func() error) {
	t.Helper()
	holdClients(c)
	defer moveClients(c)
	if leader(t, ctx, c) == 0 {
		must(t, c.Member(0).TransferLeadership(ctx, ""))
	}
	s, err := source(ctx, c.Member(0)).Session(ctx)
	must(t, err)
	_, err = s.Txn(ctx) // by the stream that is to be cut
	must(t, err)
	must(t, c.Quiesce(ctx))
	synctest.Wait() // until that has its reply
	lead := leader(t, ctx, c)
	z := c.Member(3 - lead).Applied()
	c.Network().Cut(zktest.Name(lead), zktest.Name(0))
	done := started(1, func(int) error { return call() })
	eventually(t, what+" was not committed", func() bool { return c.Member(3-lead).Applied() > z })
	must(t, crashMember(c, lead))
	healCluster(c)
	if err := soon(t, what+": no reply", done); err != nil {
		t.Fatalf("%s: got %v, want no error", what, err)
	}
	must(t, c.Restart(ctx, lead))
	must(t, c.Member(lead).Ready(ctx))
	must(t, c.Quiesce(ctx))
}

// following reads an iterator on a goroutine, until ctx is canceled.
type following[T any] struct {
	t    *testing.T
	got  chan T
	errs chan error
}

func (f *following[T]) next() T {
	f.t.Helper()
	return soon(f.t, "nothing is yielded", f.got)
}

// quiet fails if anything was yielded.
func (f *following[T]) quiet() {
	f.t.Helper()
	synctest.Wait()
	select {
	case v, ok := <-f.got:
		if ok {
			f.t.Fatalf("yielded %v, want nothing", v)
		}
	default:
	}
}

// end waits for the end of the iteration, and its last error.
func (f *following[T]) end(targets ...error) {
	f.t.Helper()
	for range f.got {
	}
	var last error
	for len(f.errs) > 0 {
		last = <-f.errs
	}
	wants(f.t, last, targets...)
}

func follow[T any](t *testing.T, seq iter.Seq2[T, error]) *following[T] {
	f := &following[T]{t, make(chan T, 100), make(chan error, 100)}
	go func() {
		defer close(f.got)
		for v, err := range seq {
			if err != nil {
				f.errs <- err
			} else {
				f.got <- v
			}
		}
	}()
	return f
}

func names(t *testing.T, ctx context.Context, s *zk.Session, path string) []string {
	t.Helper()
	list, _, err := s.Children(ctx, path, zk.Linearizable)
	if !errors.Is(err, zk.ErrNoNode) {
		must(t, err)
	}
	return list
}
