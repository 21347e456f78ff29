// SPDX-License-Identifier: Apache-2.0

package adaptertest

import (
	"fmt"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/zktest"
)

// The instances of a Fleet that have trouble. The others follow them.
const (
	Flapping = iota // loses its link in Fleet.Flap
	Slow            // has a round trip of 600 ms, and 64 KiB a second
	Healthy         // the first of the others
)

// Fleet is 50 clients of three members.
type Fleet struct {
	*Ensemble
	Instances [50]zk.SessionSource
}

// RunFleet calls fn with a fleet.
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

// Flap stalls the link of the instance Flapping three times: for a moment, until
// its lease has ended, and until its session has expired. It returns when that
// instance has a new session.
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
