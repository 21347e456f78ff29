// SPDX-License-Identifier: Apache-2.0

package kubernetes

import (
	"context"
	"flag"
	"log"
	"sync"
	"syscall"
	"time"

	"github.com/zk/zk/internal/test/sim/namespaces/netns"
	"github.com/zk/zk/internal/test/testproc"
)

var backOff = flag.Duration("kubernetes.backoff", time.Second,
	"the wait before a container's second restart, which doubles up to 30 times that; a kubelet's is 10s")

// tick is how often the stand-ins look for changes.
const tick = 50 * time.Millisecond

// runKubelet runs the pods of all the cluster's nodes, and provisions its volumes.
func (c *cluster) runKubelet(ctx context.Context) {
	var workers sync.WaitGroup
	defer workers.Wait()
	for seen := map[string]bool{}; pause(ctx, tick); {
		for _, claim := range plane.claims.in(c.name) {
			if !seen[claim.UID] {
				seen[claim.UID] = true
				c.report(provision(claim))
			}
		}
		for _, p := range c.pods() {
			if p.Spec.NodeName != "" && !seen[p.UID] {
				seen[p.UID] = true
				workers.Go(func() { c.report((&worker{cluster: c, pod: p, log: c.journal.logger(p.Name)}).run(ctx)) })
			}
		}
	}
}

// provision makes a volume that any node can attach.
func provision(c claim) error {
	return plane.call("POST", "/api/v1/persistentvolumes", object{"metadata": object{"name": c.UID}, "spec": object{
		"accessModes": c.Spec.AccessModes, "capacity": c.Spec.Resources.Requests,
		"claimRef": object{"namespace": c.Namespace, "name": c.Name, "uid": c.UID},
		"hostPath": object{"path": "/" + c.UID}, // only the API server reads this
	}})
}

// worker runs one pod, which has one container.
type worker struct {
	cluster   *cluster
	pod       pod
	log       *log.Logger
	network   netns.Namespace
	ip        string
	container container

	image     string // of the last attempt to start
	starts    int
	wait      time.Duration // after the next exit
	notBefore time.Time
	published *containerStatus
	readyAt   time.Time // when the readiness last changed
}

func (w *worker) run(ctx context.Context) (err error) {
	if w.network, err = netns.New(); err != nil {
		return err
	}
	defer w.network.Close()
	if w.ip, err = plug(w.network); err != nil {
		return err
	}
	if w.container, err = describeContainer(w.pod, w.cluster.dir); err != nil {
		return err
	}
	w.log.Printf("has the address %s on %s", w.ip, w.pod.Spec.NodeName)
	for w.refresh(); !w.pod.terminating(); w.refresh() {
		if name := w.pod.Spec.Containers[0].Image; name != w.image { // back-off is by image
			w.image, w.wait, w.notBefore = name, 0, time.Time{}
		}
		w.publish(false, false)
		if program, found := pull(w.image); found && time.Now().After(w.notBefore) && !w.cluster.isBroken(w.pod) {
			if err := w.runContainer(ctx, program); err != nil {
				return err
			}
			w.notBefore, w.wait = time.Now().Add(w.wait), min(max(2*w.wait, *backOff), 30**backOff)
		}
		if !pause(ctx, tick) {
			return nil
		}
	}
	w.log.Printf("is deleted")
	w.call("DELETE", "", object{"gracePeriodSeconds": 0, "preconditions": object{"uid": w.pod.UID}})
	return nil
}

// refresh reads the pod. One that is gone has no grace period left.
func (w *worker) refresh() {
	if p, ok := plane.pods.get(w.pod.UID); ok {
		w.pod = p
	} else {
		w.pod.DeletionGracePeriodSeconds = new(0)
	}
}

// runContainer returns when the process has exited, or ctx has ended.
func (w *worker) runContainer(ctx context.Context, program string) error {
	w.container.Program = program
	cmd := w.network.Enter(containerCommand(w.container))
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS}
	cmd.Stderr = lines{w.log}
	w.log.Printf("starts %s", w.image)
	process, err := testproc.Launch(cmd)
	if err != nil {
		return err
	}
	w.starts++
	var h health
	var probes sync.WaitGroup
	probing, stop := context.WithCancel(ctx)
	spec, began := w.pod.Spec.Containers[0], time.Now()
	probes.Go(func() { h.watch(probing, spec, w.ip, w.log) })

	var killAt time.Time
	for ; !hasExited(process) && pause(ctx, tick); w.refresh() {
		w.publish(h.started.Load(), h.ready.Load())
		if killAt.IsZero() && (w.pod.terminating() || h.dead.Load() || w.pod.Spec.Containers[0].Image != w.image) {
			w.log.Printf("gets SIGTERM")
			process.Signal(syscall.SIGTERM)
			killAt = time.Now().Add(w.pod.grace())
			if h.dead.Load() {
				w.cluster.t.Errorf("a probe has killed %s", w.pod.Name)
			}
		}
		crashes := w.cluster.crashes(spec.Image, time.Since(began)) || w.cluster.isBroken(w.pod)
		if crashes || !killAt.IsZero() && time.Now().After(killAt) {
			process.Kill()
		}
	}
	process.Kill()
	stop()
	probes.Wait()
	w.log.Printf("has exited with code %d", process.ExitCode())
	return nil
}

// publish tells the API server of a change.
func (w *worker) publish(started, ready bool) {
	s := containerStatus{Image: w.image, Started: started, Ready: ready, RestartCount: max(w.starts-1, 0)}
	if w.published != nil && s == *w.published {
		return
	}
	if w.published == nil || ready != w.published.Ready {
		w.readyAt = time.Now()
		w.log.Printf("ready: %v", ready)
	}
	w.published = &s
	// The controllers delete pods that are pending first, then those that are not ready.
	phase, truth := "Running", "False"
	if w.starts == 0 {
		phase = "Pending"
	}
	if ready {
		truth = "True"
	}
	w.call("PATCH", "/status", object{"metadata": object{"uid": w.pod.UID}, "status": object{
		"phase": phase, "podIP": w.ip, "podIPs": []object{{"ip": w.ip}},
		"conditions": []object{{"type": "Ready", "status": truth, "lastTransitionTime": w.readyAt}},
		"containerStatuses": []object{{
			"name": w.pod.Spec.Containers[0].Name, "image": s.Image, "started": s.Started, "ready": s.Ready, "restartCount": s.RestartCount,
		}},
	}})
}

// call only logs a failure, because the pod may just have been removed.
func (w *worker) call(method, suffix string, body object) {
	if err := plane.call(method, w.pod.path()+suffix, body); err != nil {
		w.log.Printf("%v", err)
	}
}
