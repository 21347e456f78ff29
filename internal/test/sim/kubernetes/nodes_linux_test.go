// SPDX-License-Identifier: Apache-2.0

package kubernetes

import (
	"maps"
	"slices"
	"testing"
)

// Four pods on three nodes: the evicted two find no place until the node is back.
func TestDrainOfTheNodeWithTwoPods(t *testing.T) {
	forBoth(t, func(t *testing.T, c *cluster) {
		w := c.install()
		nodes := count(c.pods(), func(p pod) string { return p.Spec.NodeName })
		if len(nodes) != 3 {
			t.Fatalf("the pods are on %v, want three nodes", nodes)
		}
		node := slices.MaxFunc(slices.Collect(maps.Keys(nodes)), func(a, b string) int { return nodes[a] - nodes[b] })
		c.kubectl("drain %s --delete-emptydir-data", node)
		w.awaitWrites()
		c.kubectl("uncordon %s", node)
		c.awaitRollout("v1", 4)
		w.wantNoOutage()
	})
}

// One zone has most of the nodes, so a spread over nodes is none over zones.
func TestVotersSpreadOverZones(t *testing.T) {
	forBoth(t, func(t *testing.T, c *cluster) {
		for _, name := range []string{"a2", "a3", "a4", "a5"} {
			c.addNode(name, "a")
		}
		c.apply("v1", "zones")
		w := c.startWriter()
		c.awaitRollout("v1", 4)
		for _, p := range c.pods() {
			env, err := environment(p)
			must(t, err)
			if want := "ZK_ZONE=" + zoneOf(p); zoneOf(p) == "" || !slices.Contains(env, want) {
				t.Fatalf("%s has the labels %v, want its zone among them and in ZK_ZONE", p.Name, p.Labels)
			}
		}
		await(t, "the voters are not in three zones", func() bool { return len(count(c.voters(), zoneOf)) == 3 })
		w.wantNoOutage()
	})
}

func zoneOf(p pod) string { return p.Labels[zoneLabel] }

func count(pods []pod, key func(pod) string) map[string]int {
	counts := map[string]int{}
	for _, p := range pods {
		counts[key(p)]++
	}
	return counts
}
