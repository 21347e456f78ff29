// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"math/rand/v2"
	"time"
)

// platform describes the surroundings of a fleet's pods. None of its properties
// is a fault, so zk must keep its promises with any combination of them. The
// zero value is an ideal platform, on which only messages take time.
type platform struct {
	dialTrips    int           // round trips that a dial takes: one for TCP, two with TLS
	dropsPackets bool          // a dial to a deleted pod's address hangs, instead of being refused
	newAddresses bool          // a pod that returns with its volume gets a new address
	dnsTTL       time.Duration // how long the DNS answers from its cache
	onePort      bool          // a pod closes its listener before Shutdown, as it may with httpport
	signalSpread time.Duration // pods that stop together get their signals up to this far apart
	diskWrite    time.Duration // each pod's disk takes up to this long for a write
	earlyWrites  int           // writes that lengthen the log before the first operation
	fewSnapshots bool          // SnapshotBytes is the default, so a pod that restarts replays its whole log
}

// drawPlatform returns the platform of a seed. Most properties differ from the
// ideal on most seeds, because trouble usually needs several of them together.
func drawPlatform(seed uint64) platform {
	r := rand.New(rand.NewPCG(seed, 9))
	const ms = time.Millisecond
	return platform{
		dialTrips:    oneOf(r, 0, 1, 2, 2),
		dropsPackets: oneOf(r, false, true, true, true),
		newAddresses: oneOf(r, false, true, true, true),
		dnsTTL:       oneOf(r, 0, 5*time.Second, 30*time.Second, 30*time.Second),
		onePort:      oneOf(r, false, true, true),
		signalSpread: oneOf(r, 0, 10*ms, 30*ms, 30*ms),
		diskWrite:    oneOf(r, 0, 2*ms, 6*ms, 6*ms),
		// A leader considers a member up to date if it lacks at most 64 entries,
		// which is true of every member while the log is shorter than that.
		earlyWrites:  oneOf(r, 0, 100, 100),
		fewSnapshots: oneOf(r, false, true, true),
	}
}
