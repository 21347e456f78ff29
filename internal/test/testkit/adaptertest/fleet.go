// SPDX-License-Identifier: Apache-2.0

package adaptertest

import (
	"fmt"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/zktest"
)

// These constants are indexes into Fleet.Instances. The first two instances
// have network problems, and all later instances are healthy.
const (
	Flapping = iota // its link is stalled by Fleet.Flap
	Slow            // its link has a round trip of 600 ms, and carries 64 KiB a second
	Healthy         // the first healthy instance
)

// Fleet is a simulated service whose 50 instances are Go clients of an ensemble
// of three members.
type Fleet struct {
	*Ensemble
	Instances [50]zk.SessionSource
}

// RunFleet starts a [Fleet], and calls fn with it.
func RunFleet(t *testing.T, fn func(f *Fleet)) {
	run(t, 3, true, func(e *Ensemble) {
		f := &Fleet{Ensemble: e}
		for i := range f.Instances {
			f.Instances[i] = e.Instance(host(i), i%e.Len())
		}
		e.ClientNetwork().Slow(host(Slow), zktest.Name(Slow), 300*time.Millisecond)
		e.ClientNetwork().Narrow(host(Slow), zktest.Name(Slow), 64<<10)
		fn(f)
	})
}

func host(i int) string { return fmt.Sprint("instance", i) }

// Flap stalls the network link of the instance with the index Flapping three
// times. The first stall is brief, the second lasts until the session's lease
// has run out, and the third lasts until the session has expired. Flap returns
// once the instance has a new session.
func (f *Fleet) Flap() {
	s := f.SessionOf(f.Instances[Flapping])
	for _, outage := range []time.Duration{s.Timeout() / 10, s.Timeout() * 3 / 4, 2 * s.Timeout()} {
		f.ClientNetwork().Hold(host(Flapping))
		time.Sleep(outage)
		f.ClientNetwork().Release(host(Flapping))
		time.Sleep(2 * time.Second)
	}
	<-s.Done()
	f.SessionOf(f.Instances[Flapping])
}
