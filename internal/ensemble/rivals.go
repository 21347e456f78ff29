// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"
)

// Instances that could not discover each other may have bootstrapped two
// ensembles, which both grant the same lock. Only an operator knows which data
// to keep, so both go on. But both log it, and the smaller one is not ready. A
// stray instance therefore never takes a healthy service out of rotation.

// rivalsEvery is how often a leader looks for another ensemble.
const rivalsEvery = 10 * time.Second

const twoEnsembles = "there are two ensembles: stop the members of the one to give up, " +
	"empty their directories, and start them again"

// Outnumbered describes a larger ensemble that this one has met. It is "" if
// there is none.
func (e *Ensemble) Outnumbered() string {
	if text := e.rival.Load(); text != nil {
		return *text
	}
	return ""
}

// watchRivals looks for other ensembles until the leadership ends.
func (l *leadership) watchRivals() {
	for {
		members := l.probeEnsembles(l.over)
		if l.over.Err() != nil {
			return
		}
		text := ""
		if len(members) > 1 {
			l.logRivals(members)
			if larger := largestEnsemble(members); larger != l.cluster() {
				text = fmt.Sprintf("%s; the other one is at %q", twoEnsembles, members[larger])
			}
		}
		l.rival.Store(&text)
		if !Pause(l.over, rivalsEvery) {
			return
		}
	}
}

// probeEnsembles returns the addresses of the running members of each ensemble.
// It calls only the addresses that the health poll has not reached.
func (l *leadership) probeEnsembles(ctx context.Context) map[string][]string {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	var addrs []string
	if l.cfg.Discover != nil {
		addrs, _ = l.cfg.Discover.lookUp(ctx) // if it fails, the next round tries again
	}
	for _, p := range l.cfg.Peers {
		addrs = append(addrs, p.Addr)
	}
	own, seen := []string{l.cfg.Advertise}, map[string]bool{l.store.StorageID: true}
	for id := range *l.conditions.Load() {
		own, seen[l.storageOf(id)] = append(own, l.lastKnown(id)), true
	}
	members := map[string][]string{l.cluster(): slices.Clone(own)}
	var mu sync.Mutex
	var all sync.WaitGroup
	for _, addr := range addrs {
		if slices.Contains(own, addr) {
			continue
		}
		all.Go(func() {
			_, who, _ := l.net.CallAddr(ctx, addr, kindHello, nil) // who is known even if it refuses
			mu.Lock()
			defer mu.Unlock()
			if who.Cluster != "" && !seen[who.Storage] {
				members[who.Cluster], seen[who.Storage] = append(members[who.Cluster], addr), true
			}
		})
	}
	all.Wait()
	return members
}

// largestEnsemble breaks a tie by the ids, so that both sides pick the same.
func largestEnsemble(members map[string][]string) (largest string) {
	for id, addrs := range members {
		if n := len(members[largest]); len(addrs) > n || len(addrs) == n && id < largest {
			largest = id
		}
	}
	return largest
}

func (e *Ensemble) logRivals(members map[string][]string) {
	if quiet, ok := e.unsettled.Tell(); ok {
		e.log.Error(twoEnsembles, "members", members, "more", quiet)
	}
}
