// SPDX-License-Identifier: Apache-2.0

package kubernetes

import "time"

// breakPod crashes a pod's container, and keeps it from starting again.
func (c *cluster) breakPod(p pod) {
	c.t.Helper()
	c.log.Print("breaks ", p.Name)
	c.broken.Store(p.UID, true)
	c.awaitPods(1, "are down", func(now pod) bool { return now.UID == p.UID && !now.ready() })
}

func (c *cluster) isBroken(p pod) bool {
	_, broken := c.broken.Load(p.UID)
	return broken
}

// breakRelease makes each container with that tag crash once it has run for lifetime.
func (c *cluster) breakRelease(tag string, lifetime time.Duration) {
	c.log.Print("breaks ", tag)
	c.lifetimes.Store(repository+":"+tag, lifetime)
}

func (c *cluster) crashes(image string, age time.Duration) bool {
	lifetime, broken := c.lifetimes.Load(image)
	return broken && age > lifetime.(time.Duration)
}
