// SPDX-License-Identifier: Apache-2.0

package kubernetes

import (
	"fmt"
	"slices"
	"sync"
	"time"
)

const (
	// attemptTime is how long the writer waits for one pod before it tries the next.
	attemptTime = 2 * time.Second

	// outage is a wait that no election explains, even on a busy machine.
	outage = 15 * time.Second
)

// writer keeps creating znodes through the pods of the Service app.
type writer struct {
	*cluster

	mu           sync.Mutex // guards the rest
	acknowledged []string
	waitingSince time.Time // zero before the first write, and between two
	longest      time.Duration
}

func (c *cluster) startWriter() *writer {
	w := &writer{cluster: c}
	var running sync.WaitGroup
	running.Go(func() {
		for n := 0; pause(c.t.Context(), 2*tick); n++ {
			w.write(n)
		}
	})
	c.t.Cleanup(running.Wait)
	return w
}

// write makes one attempt. Each has a name of its own, since one that fails may apply.
func (w *writer) write(n int) {
	served := endpoints(w.name, "app")
	pods := w.podsThat(func(p pod) bool { return p.tag() != "plain" && slices.Contains(served, p.Status.PodIP) })
	name, began, done := fmt.Sprint(n), time.Now(), false
	if len(pods) > 0 {
		p := pods[n%len(pods)]
		err := w.ask(attemptTime, "PUT", p.Status.PodIP, "znodes/written/"+name+"?create&parents", nil)
		done = err == nil
		if !done {
			w.log.Printf("a write on %s: %v", p.Name, err)
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.acknowledged) > 0 {
		if w.waitingSince.IsZero() {
			w.waitingSince = began
		}
		w.longest = max(w.longest, time.Since(w.waitingSince))
	}
	if done {
		w.acknowledged, w.waitingSince = append(w.acknowledged, name), time.Time{}
	}
}

func (w *writer) progress() (acknowledged []string, longest time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.acknowledged, w.longest
}

// awaitWrites waits for enough further writes to have gone through each pod.
func (w *writer) awaitWrites() {
	w.t.Helper()
	before, _ := w.progress()
	await(w.t, "no writes succeed", func() bool {
		now, _ := w.progress()
		return len(now) >= len(before)+10
	})
}

// wantNothingLost checks that writes succeed, and that every ready pod has them all.
// Three pods must have a vote again. It returns the longest wait for a write.
func (w *writer) wantNothingLost() time.Duration {
	w.t.Helper()
	await(w.t, "there are not three voters", func() bool { return len(w.voters()) == 3 })
	w.awaitWrites()
	acknowledged, longest := w.progress()
	for _, p := range w.podsThat(pod.ready) {
		var got struct{ Children []string }
		must(w.t, w.ask(patience, "GET", p.Status.PodIP, "znodes/written?view=children&limit=10000&consistency=linearizable", &got))
		lost := slices.DeleteFunc(slices.Clone(acknowledged), func(name string) bool { return slices.Contains(got.Children, name) })
		if len(lost) > 0 {
			w.t.Errorf("%s lacks %d of %d acknowledged writes, want none", p.Name, len(lost), len(acknowledged))
		}
	}
	w.t.Logf("%d writes; the longest wait was %v", len(acknowledged), longest.Round(time.Millisecond))
	return longest
}

// wantNoOutage is wantNothingLost where the ensemble must also have kept its quorum.
func (w *writer) wantNoOutage() {
	w.t.Helper()
	if longest := w.wantNothingLost(); longest > outage {
		w.t.Errorf("a write waited %v, want at most %v", longest, outage)
	}
}
