// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"slices"
	"sync"
	"time"
)

// latencyWindow is how long a write counts. It is shorter than a disk has to be
// slow, so one bad moment does not move leadership.
const latencyWindow = 3 * time.Second

// diskLatency remembers how long the last writes to the log took. The zero value
// is ready to use.
type diskLatency struct {
	mu   sync.Mutex
	last [15]diskWrite
	n    int
}

type diskWrite struct {
	at   time.Time
	took time.Duration
}

func (d *diskLatency) add(took time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.last[d.n%len(d.last)] = diskWrite{time.Now(), took}
	d.n++
}

// median returns that of the recent writes, or 0 if there were none.
func (d *diskLatency) median() time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	var recent []time.Duration
	for _, w := range d.last[:min(d.n, len(d.last))] {
		if time.Since(w.at) < latencyWindow {
			recent = append(recent, max(w.took, 1)) // a disk in memory takes no time, but is known
		}
	}
	if len(recent) == 0 {
		return 0
	}
	slices.Sort(recent)
	return recent[len(recent)/2]
}
