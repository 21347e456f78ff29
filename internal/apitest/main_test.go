// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"flag"
	"runtime/debug"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/testkit"
	"github.com/zk/zk/internal/testsize"
	"github.com/zk/zk/zktest"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) {
	debug.SetGCPercent(400) // ensembles are small and make much garbage: a fifth of the time
	goleak.VerifyTestMain(m)
}

// bubble runs fn on an ensemble in virtual time; whatever the ensemble leaves
// behind fails the test.
func bubble(t *testing.T, members int, cfg zktest.Config, fn func(t *testing.T, ctx context.Context, c *zktest.Cluster)) {
	t.Helper()
	testsize.SampleRows(t)
	zktest.Run(t, members, cfg, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
		defer cancel()
		time.Sleep(time.Second) // members make themselves known to the first leader, which takes zxids
		fn(t, ctx, c)
	})
}

func session(t *testing.T, ctx context.Context, m *zk.Member) *zk.Session {
	t.Helper()
	s, err := m.NewSession(ctx, zk.SessionConfig{})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func leader(t *testing.T, ctx context.Context, c *zktest.Cluster) int {
	t.Helper()
	i, err := c.Leader(ctx)
	if err != nil {
		t.Fatal(err)
	}
	return i
}

var must = testkit.Must

func wants(t *testing.T, err error, code zk.Code) {
	t.Helper()
	if !errors.Is(err, code) {
		t.Fatalf("error is %v, want %v", err, code)
	}
}

func create(t *testing.T, ctx context.Context, s *zk.Session, path string, mode zk.CreateMode) zk.Znode {
	t.Helper()
	z, err := s.Create(ctx, path, nil, mode)
	must(t, err)
	return z
}

// next receives one event, and fails if none arrives in time.
func next(t *testing.T, ch <-chan zk.Event) zk.Event {
	t.Helper()
	select {
	case ev, ok := <-ch:
		if !ok {
			t.Fatal("closed without an event")
		}
		return ev
	case <-time.After(3 * time.Minute):
		t.Fatal("no event")
	}
	return zk.Event{}
}

var eventually = testkit.Poll(10*time.Millisecond, time.Minute)

// hangTimeout bounds a wait in real time. It only catches a hang, so it is far
// longer than a loaded machine needs.
const hangTimeout = 5 * time.Minute

var full = flag.Bool("zk.full", false, "run large tests at their full size; give -timeout too")

// size is how large a large test is: by default, in the long form, and with
// -zk.full.
func size(quick, long, most int) int {
	if *full {
		return most
	}
	return testsize.Pick(quick, long)
}
