// SPDX-License-Identifier: Apache-2.0

package takeover

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/zk/zk/zktest"
)

// takeOver lets a new ensemble take over from the servers, and checks what it serves.
func takeOver(t *testing.T, invoice string, files ...*zooKeeper) {
	t.Helper()
	run(t, len(files), func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		var attempts []*attempt
		for i, z := range files {
			attempts = append(attempts, startIn(t, ctx, c.Member(i), t.TempDir(), true, z))
		}
		for _, a := range attempts {
			a.wantInvoice(invoice)
		}
	})
}

// OP-90
func TestFilesAreNotTakenOverTwice(t *testing.T) {
	z := newZooKeeper(t, 41)
	takeOver(t, "41", z)
	run(t, 1, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		dir := t.TempDir()
		startIn(t, ctx, c.Member(0), dir, true, z).wantRefusal("is its volume mounted?")
		startIn(t, ctx, c.Member(0), dir, false, z).wantRefusal("is its volume mounted?")
	})
	must(t, os.Remove(filepath.Join(z.dir, markerFile)))
	takeOver(t, "41", z)
	z.resume(2, "42")
	takeOver(t, "42", z)
}

// ZooKeeper has kept running beside a rehearsal, and writes on to the same log (OP-90).
func TestMarkerOfARehearsalExpires(t *testing.T) {
	z := newZooKeeper(t, 41)
	takeOver(t, "41", z)
	z.set("/invoice", "42")
	takeOver(t, "42", z)
}

// Those without files must not serve an empty tree either (OP-90).
func TestEnsembleWithoutItsDirectoriesWaits(t *testing.T) {
	z := newZooKeeper(t, 41)
	takeOver(t, "41", z)
	run(t, 3, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		marked := startIn(t, ctx, c.Member(0), t.TempDir(), true, z)
		start(t, ctx, c.Member(1), nil, nil)
		last := start(t, ctx, c.Member(2), nil, nil)
		marked.wantHeld("taken over before")
		last.wantHeld("waiting for the members that have ZooKeeper's files")
	})
}

// A member that has lost its disk gets the tree from the others.
func TestMemberWithMarkedFilesJoinsItsEnsemble(t *testing.T) {
	run(t, 3, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		z := newZooKeeper(t, 41)
		first := startIn(t, ctx, c.Member(0), t.TempDir(), true, z)
		start(t, ctx, c.Member(1), newZooKeeper(t, 41), nil)
		first.wantInvoice("41")
		startIn(t, ctx, c.Member(0), t.TempDir(), true, z).wantInvoice("41")
	})
}

func TestMemberWithoutADirectoryLeavesNoMarker(t *testing.T) {
	z := newZooKeeper(t, 41)
	run(t, 1, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		start(t, ctx, c.Member(0), z, nil).wantInvoice("41")
	})
	takeOver(t, "41", z)
}

// The marker of the first must not keep the others from their second offer.
func TestMembersMayShareOneDirectory(t *testing.T) {
	z := newZooKeeper(t, 41)
	must(t, os.WriteFile(filepath.Join(z.dir, "myid"), []byte("1"), 0o600))
	takeOver(t, "41", z, z, z)
}
