// SPDX-License-Identifier: Apache-2.0

package apitest

import (
	"context"
	"errors"
	"os"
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

// The old members have never heard of the recovery, so they cannot fence it off. Only
// step 2 keeps a restart of the recovered member from taking over.
func TestUndoneRecoveryStaysUndoneAfterARestart(t *testing.T) {
	dir := t.TempDir()
	zktest.Run(t, 3, zktest.Config{OnDisk: dir}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		step := func(what string, err error) {
			t.Helper()
			if err != nil {
				t.Fatalf("%s: got %v, want success", what, err)
			}
		}
		step("settling", c.Quiesce(ctx))
		c.Isolate(2)
		time.Sleep(4 * time.Second)
		_, err := c.Member(2).RecoverQuorum(ctx, zk.QuorumOptions{Lost: []string{"m0", "m1"}, MaxTimeout: time.Second})
		step("recovering the quorum", err)
		s, err := c.Member(0).Session(ctx)
		step("opening a session", err)
		_, err = s.Set(ctx, "/", []byte("wanted"), -1)
		step("writing to the majority", err)

		step("step 2", errors.Join(c.Crash(2), os.Rename(dir+"/m2", dir+"/mistaken")))
		c.Heal()
		if _, err := c.Member(0).RecoverQuorum(ctx, zk.QuorumOptions{Lost: []string{"m2"}}); !errors.Is(err, zk.ErrHasQuorum) {
			t.Fatalf("step 4: got %v, want ErrHasQuorum", err)
		}
		step("step 5", c.Restart(ctx, 2))
		s, err = c.Member(2).Session(ctx)
		step("opening a session there", err)
		if data, _, err := s.GetString(ctx, "/", zk.Linearizable); data != "wanted" || c.Member(0).Health(ctx).Ready != nil {
			t.Errorf("got %q, %v; want \"wanted\", with the old members ready", data, err)
		}
	})
}
