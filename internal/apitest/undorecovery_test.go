// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/zktest"
)

// The steps of "Undo a mistaken recovery" in docs/recovery.md, on real directories.
func TestOperatorUndoesAMistakenRecovery(t *testing.T) {
	zktest.Run(t, 3, zktest.Config{OnDisk: t.TempDir()}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
		defer cancel()
		step := func(what string, err error) {
			t.Helper()
			if err != nil {
				t.Fatalf("%s: got %v, want success", what, err)
			}
		}
		session := func(i int) *zk.Session {
			t.Helper()
			s, err := c.Member(i).Session(ctx)
			step("opening a session", err)
			return s
		}
		recoverOn := func(i int, lost ...string) {
			t.Helper()
			_, err := c.Member(i).RecoverQuorum(ctx, zk.QuorumOptions{Lost: lost, MaxTimeout: time.Second})
			step("recovering the quorum", err)
		}
		step("settling", c.Quiesce(ctx))
		c.Isolate(2)
		time.Sleep(4 * time.Second)
		recoverOn(2, "m0", "m1")
		_, err := session(0).Set(ctx, "/", []byte("wanted"), -1)
		step("writing to the majority", err)
		_, err = session(2).Set(ctx, "/", []byte("mistaken"), -1)
		step("writing to the recovered member", err)
		mistaken := c.Member(2).Applied()
		c.Heal()
		time.Sleep(5 * time.Second)

		step("stopping all", errors.Join(c.Crash(2), c.Crash(0), c.Crash(1)))
		step("starting the old members", errors.Join(c.Restart(ctx, 0), c.Restart(ctx, 1)))
		time.Sleep(5 * time.Second)
		if err := c.Member(0).Health(ctx).Ready; !errors.Is(err, zk.ErrClusterMismatch) {
			t.Fatalf("before the undo: got %v, want ErrClusterMismatch", err)
		}
		recoverOn(1, "m2")
		data, _, err := session(0).GetString(ctx, "/")
		if zxid := c.Member(0).Applied(); err != nil || data != "wanted" || zxid <= mistaken {
			t.Errorf("got %q at zxid %v, %v; want \"wanted\" after %v", data, zxid, err, mistaken)
		}
	})
}
