// SPDX-License-Identifier: Apache-2.0

package kubernetes

import (
	"testing"
	"time"
)

// lifetime is long enough for a container to become ready before it crashes.
const lifetime = 8 * time.Second

// awaitCrashLoops waits until n containers of v2 have crashed twice.
func (c *cluster) awaitCrashLoops(n int) {
	c.t.Helper()
	c.awaitPods(n, "keep crashing", func(p pod) bool { return p.tag() == "v2" && p.status().RestartCount >= 2 })
}

// Without minReadySeconds the crashing pods would get the votes. A rollback deletes
// them also while they are down and cannot hand those over, and the quorum is lost.
func TestReleaseThatCrashesSoonReplacesNoPodOfTheDeployment(t *testing.T) {
	c := newCluster(t, "deployment")
	w := c.install()
	c.breakRelease("v2", lifetime)
	c.apply("v2")
	c.awaitCrashLoops(3)
	if old := c.podsThat(func(p pod) bool { return p.tag() == "v1" && !p.terminating() }); len(old) != 4 {
		t.Fatalf("%d pods of v1 remain, want all 4", len(old))
	}
	c.kubectl("rollout undo deployment app")
	c.awaitRollout("v1", 4)
	w.wantNoOutage()
}

// The release has replaced every pod when its crashes begin. The controllers replace
// pods only while the new ones stay ready, which takes a quorum. So the images come first.
func TestReleaseThatCrashesInEveryPodIsRolledBack(t *testing.T) {
	forBoth(t, func(t *testing.T, c *cluster) {
		w := c.install()
		c.apply("v2")
		c.awaitRollout("v2", 4)
		bad := c.pods()[0].revision()
		c.breakRelease("v2", lifetime)
		c.awaitCrashLoops(4)
		c.kubectl(inPlace)
		c.kubectl("rollout undo %s app", c.kind)
		await(t, "pods of the bad revision remain", func() bool {
			return len(c.podsThat(func(p pod) bool { return p.revision() == bad })) == 0
		})
		c.awaitRollout("v1", 4)
		w.wantNothingLost()
	})
}
