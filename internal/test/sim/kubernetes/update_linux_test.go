// SPDX-License-Identifier: Apache-2.0

package kubernetes

import "testing"

func TestUpdate(t *testing.T) {
	forBoth(t, func(_ *testing.T, c *cluster) {
		w := c.install()
		c.apply("v2")
		c.awaitRollout("v2", 4)
		w.wantNoOutage()
	})
}

// The StatefulSet begins with its last pod, though its first voter is down.
func TestUpdateBesideAPodThatIsDown(t *testing.T) {
	forBoth(t, func(_ *testing.T, c *cluster) {
		w := c.install()
		c.breakPod(c.voters()[0])
		c.apply("v2")
		c.awaitRollout("v2", 4)
		w.wantNoOutage()
	})
}

// The pod that the StatefulSet deletes does not come back, so two are down at once.
func TestUpdateToAWrongImageBesideAPodThatIsDown(t *testing.T) {
	forBoth(t, func(_ *testing.T, c *cluster) {
		w := c.install()
		c.breakPod(c.voters()[0])
		c.apply("missing")
		c.awaitPods(1, "have the wrong image", func(p pod) bool { return p.tag() == "missing" && p.Status.PodIP != "" })
		w.awaitWrites()
		c.apply("v2")
		c.awaitRollout("v2", 4)
		w.wantNoOutage()
	})
}
