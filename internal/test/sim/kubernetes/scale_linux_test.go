// SPDX-License-Identifier: Apache-2.0

package kubernetes

import "testing"

func TestScalingUpAndDown(t *testing.T) {
	forBoth(t, func(_ *testing.T, c *cluster) {
		w := c.install()
		for _, replicas := range []int{7, 3, 4} {
			c.kubectl("scale %s app --replicas=%d", c.kind, replicas)
			c.awaitRollout("v1", replicas)
			w.awaitWrites()
		}
		w.wantNoOutage()
	})
}

func TestStatefulSetReturnsFromZero(t *testing.T) {
	c := newCluster(t, "statefulset")
	w := c.install()
	for _, replicas := range []int{0, 4} {
		c.kubectl("scale statefulset app --replicas=%d", replicas)
		c.awaitRollout("v1", replicas)
	}
	w.wantNothingLost()
}
