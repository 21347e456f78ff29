// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"iter"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/zktest"
)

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

// graceWatches returns how many more watches than a member a client has that is
// next in the wait queue of n locks: it watches the record of each one's grace.
func graceWatches(n int64) int64 {
	if *onClients {
		return n
	}
	return 0
}

// hostName returns what the default data of a session's znodes begins with.
func hostName(s *zk.Session) string {
	if m := s.Member(); m != nil {
		return m.ID()
	}
	name, _ := os.Hostname()
	return name
}
