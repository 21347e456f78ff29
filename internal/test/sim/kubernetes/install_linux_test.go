// SPDX-License-Identifier: Apache-2.0

package kubernetes

import (
	"strings"
	"testing"
)

func TestFirstInstall(t *testing.T) {
	forBoth(t, func(_ *testing.T, c *cluster) { c.install().wantNoOutage() })
}

func TestFirstInstallOfThePrintedProgram(t *testing.T) {
	c := newCluster(t, "deployment")
	c.apply("page")
	w := c.startWriter()
	c.awaitRollout("page", 4)
	w.wantNoOutage()
}

// The old pods are in the Service app, and must not keep the new ones from bootstrapping.
func TestAddingToARunningDeployment(t *testing.T) {
	t.Parallel()
	for name, wrongFirst := range map[string]bool{"at once": false, "after a wrong image": true} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, "deployment")
			c.kubectl("apply -f testdata/plain/plain.yaml")
			c.awaitRollout("plain", 4)
			w := c.startWriter()
			if wrongFirst {
				c.apply("missing")
				c.awaitDiscovered(3)
			}
			c.apply("v1")
			c.awaitRollout("v1", 4)
			w.wantNoOutage()
		})
	}
}

// Pods that never started are in the DNS, where they look like members that have
// crashed with their data. So the corrected pods wait, and the controller waits for them.
func TestFirstInstallWithAWrongImageIsRepaired(t *testing.T) {
	t.Parallel()
	for _, row := range []struct{ name, kind, command string }{
		{"deployment, in place", "deployment", inPlace},
		// Only the broken pods are deleted. The corrected pods bootstrap as soon as those are gone,
		// so deleting them too could destroy an ensemble that their successors have met.
		{"deployment, deleted", "deployment", "delete replicaset app-BROKEN"},
		{"statefulset, in place", "statefulset", inPlace},
		// kubectl may take a pod's successor for the pod, and wait for ever.
		{"statefulset, deleted", "statefulset", "delete pods -l zk-member=app --wait=false"},
	} {
		t.Run(row.name, func(t *testing.T) {
			c := newCluster(t, row.kind)
			w := c.startWriter()
			c.apply("missing")
			c.awaitDiscovered(4)
			broken := c.pods()[0].revision()
			c.apply("v1")
			c.awaitPods(1, "have started", pod.started)
			c.kubectl("%s", strings.ReplaceAll(row.command, "BROKEN", broken))
			c.awaitRollout("v1", 4)
			w.wantNoOutage()
		})
	}
}
