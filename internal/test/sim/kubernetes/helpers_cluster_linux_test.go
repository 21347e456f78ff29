// SPDX-License-Identifier: Apache-2.0

package kubernetes

import (
	"context"
	"crypto/rand"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/transport"
)

const (
	manifests = root + "/examples/service/kubernetes"
	zoneLabel = "topology.kubernetes.io/zone"

	// inPlace restarts all containers with the first release. Their pods and volumes stay.
	inPlace = "set image pods -l zk-member=app app=" + repository + ":v1"

	// patience bounds each wait. It only catches what would never end.
	patience = 3 * time.Minute
)

var (
	await    = testkit.Poll(2*tick, patience)
	clusters atomic.Int32
)

// cluster is a namespace with nodes of its own, and the workload in it.
type cluster struct {
	t         *testing.T
	name      string
	kind      string // of the workload, and the name of its folder
	dir       string
	password  string
	broken    sync.Map // the UIDs of pods whose container does not run
	lifetimes sync.Map // for an image, how long its containers run until they crash
	journal   journal
	log       *log.Logger
}

// forBoth runs a scenario with the Deployment and with the StatefulSet, on three nodes.
func forBoth(t *testing.T, scenario func(*testing.T, *cluster)) {
	t.Parallel()
	for _, kind := range []string{"deployment", "statefulset"} {
		t.Run(kind, func(t *testing.T) { scenario(t, newCluster(t, kind)) })
	}
}

// newCluster returns a cluster with three nodes, each in a zone of its own.
func newCluster(t *testing.T, kind string) *cluster {
	testsize.LongOnly(t, "it runs Kubernetes and its pods in real time")
	testkit.Need(t, missing)
	t.Parallel()
	c := &cluster{t: t, name: fmt.Sprint("test", clusters.Add(1)), kind: kind, dir: t.TempDir(), password: rand.Text()}
	c.log = c.journal.logger("TEST")
	must(t, plane.call("POST", "/api/v1/namespaces", object{"metadata": object{
		"name":        c.name,
		"labels":      object{"pod-security.kubernetes.io/enforce": "restricted"},
		"annotations": object{"scheduler.alpha.kubernetes.io/node-selector": "cluster=" + c.name},
	}}))
	must(t, plane.call("POST", "/api/v1/namespaces/"+c.name+"/secrets", object{
		"metadata": object{"name": "app"}, "stringData": object{"zk": string(transport.NewSecret()), "admin": c.password},
	}))
	for _, zone := range []string{"a", "b", "c"} {
		c.addNode(zone, zone)
	}
	var kubelet sync.WaitGroup
	kubelet.Go(func() { c.runKubelet(t.Context()) })
	t.Cleanup(func() {
		kubelet.Wait()
		must(t, os.WriteFile(filepath.Join(t.ArtifactDir(), "journal"), []byte(c.journal.String()), 0o644))
		if t.Failed() {
			t.Log(c.journal.String())
			t.Log(c.kubectl("get pods,replicasets,statefulsets,events -o wide"))
		}
	})
	return c
}

func (c *cluster) addNode(name, zone string) {
	name = c.name + "-" + name
	must(c.t, plane.call("POST", "/api/v1/nodes", object{
		"metadata": object{"name": name, "labels": object{"cluster": c.name, "kubernetes.io/hostname": name, zoneLabel: zone}},
		"status": object{
			"capacity":   object{"cpu": "4", "memory": "16Gi", "ephemeral-storage": "100Gi", "pods": "110"},
			"conditions": []object{{"type": "Ready", "status": "True"}},
		},
	}))
	await(c.t, "the node takes no pods", func() bool {
		var node struct{ Spec struct{ Taints []any } }
		must(c.t, plane.get("/api/v1/nodes/"+name, &node))
		return len(node.Spec.Taints) == 0
	})
}

// report fails the test from any goroutine.
func (c *cluster) report(err error) {
	if err != nil {
		c.t.Error(err)
	}
}

// kubectl splits its arguments at spaces.
func (c *cluster) kubectl(format string, args ...any) string {
	c.t.Helper()
	command := fmt.Sprintf(format, args...)
	c.log.Print("kubectl ", command)
	ctx, cancel := context.WithTimeout(context.Background(), patience) // it also runs after the test
	defer cancel()
	out, err := exec.CommandContext(ctx, "kubectl", append(strings.Fields(command), "--namespace", c.name,
		"--kubeconfig", filepath.Join(plane.dir, "kubeconfig"), "--cache-dir", filepath.Join(plane.dir, "cache"))...).CombinedOutput()
	if err != nil {
		c.t.Fatalf("kubectl %s: %v\n%s", command, err, out)
	}
	return string(out)
}

// apply deploys the workload's folder with another tag, and with components.
func (c *cluster) apply(tag string, components ...string) {
	c.t.Helper()
	overlay := c.t.TempDir()
	relative := func(folder string) string { // kustomize takes no other
		path, err := filepath.Abs(filepath.Join(manifests, folder))
		must(c.t, err)
		path, err = filepath.Rel(overlay, path)
		must(c.t, err)
		return path
	}
	text := fmt.Sprintf("resources: [%q]\nimages: [{name: %s, newTag: %q}]\ncomponents:\n", relative(c.kind), repository, tag)
	for _, folder := range components {
		text += fmt.Sprintf("- %q\n", relative(folder))
	}
	must(c.t, os.WriteFile(filepath.Join(overlay, "kustomization.yaml"), []byte(text), 0o600))
	c.kubectl("apply -k %s", overlay)
}

// install deploys the workload's folder as it is, and starts to write.
func (c *cluster) install() *writer {
	c.t.Helper()
	c.kubectl("apply -k %s/%s", manifests, c.kind)
	w := c.startWriter()
	c.awaitRollout("v1", 4)
	w.awaitWrites()
	return w
}

func (c *cluster) pods() []pod { return plane.pods.in(c.name) }

func (c *cluster) podsThat(match func(pod) bool) []pod {
	return slices.DeleteFunc(c.pods(), func(p pod) bool { return !match(p) })
}

// awaitPods waits until at least n pods match.
func (c *cluster) awaitPods(n int, what string, match func(pod) bool) {
	c.t.Helper()
	await(c.t, fmt.Sprintf("fewer than %d pods %s", n, what), func() bool { return len(c.podsThat(match)) >= n })
}

// awaitRollout waits until there are n pods, all ready and with that tag.
func (c *cluster) awaitRollout(tag string, n int) {
	c.t.Helper()
	await(c.t, fmt.Sprintf("the pods are not %d ready ones of %s", n, tag), func() bool {
		pods := c.pods()
		return len(pods) == n && !slices.ContainsFunc(pods, func(p pod) bool { return !p.ready() || p.tag() != tag })
	})
}

// awaitDiscovered waits until the members' name has n addresses.
func (c *cluster) awaitDiscovered(n int) {
	c.t.Helper()
	await(c.t, fmt.Sprintf("app-zk does not have %d addresses", n), func() bool { return len(endpoints(c.name, "app-zk")) == n })
}
