// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/zktest"
)

// A call that waits for another to open the shared session says what that one is
// waiting for.
func TestSharedSessionSaysWhyItTimesOut(t *testing.T) {
	rig.Bubble(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		client, err := c.Client(ctx, "client", 1)
		must(t, err)
		old, err := client.Session(ctx)
		must(t, err)
		must(t, old.Close())
		must(t, c.Crash(1))
		must(t, c.Crash(2))
		must(t, c.Crash(0))
		must(t, c.Restart(ctx, 0))
		for source, want := range map[zk.SessionSource]string{c.Member(0): "no leader is known", client: "the last attempt to connect"} {
			first, stop := context.WithCancel(ctx)
			go source.Session(first)
			synctest.Wait()
			second, cancel := context.WithTimeout(ctx, 15*time.Second)
			_, err := source.Session(second)
			if !errors.Is(err, context.DeadlineExceeded) || zk.CodeOf(err) != zk.ErrUnavailable || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want an ErrUnavailable after the deadline that says %q", err, want)
			}
			cancel()
			stop()
		}
	})
}
