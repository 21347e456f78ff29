// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk/transport/memnet"
)

// openBesideLostSeeds opens an ensemble of the members, which then discover only the seeds.
func openBesideLostSeeds(t *testing.T, network *memnet.Network, members, seeds string, change ...func(*Config)) []*member {
	t.Helper()
	list := answers(members)
	opened := openAtIPs(t, network, members, list, change...)
	requireOneEnsemble(t, opened...)
	list.ids.Store(seeds)
	return opened
}

// Both seeds return empty. With a new instance they would be enough to bootstrap.
func TestEmptiedSeedsReturnToTheirEnsemble(t *testing.T) {
	for _, lists := range [][2]string{{"ab", "ab"}, {"bc", "ac"}} {
		synctest.Test(t, func(t *testing.T) {
			network, seeds := memnet.New(1), lists[0]
			if lists[0] != lists[1] { // each seed leaves itself out, and the third is down
				seeds = "abc"
			}
			old := openBesideLostSeeds(t, network, "xyz", seeds)
			fresh := append(openAtIPs(t, network, "a", answers(lists[0])), openAtIPs(t, network, "b", answers(lists[1]))...)
			time.Sleep(splitBrainEvery + time.Second)
			fresh = append(fresh, openAtIPs(t, network, "d", answers(seeds))...)
			time.Sleep(staleFor - splitBrainEvery - 2*time.Second)
			if why := fresh[0].Roles.Leaderless(); fresh[0].peers.cluster() != "" || !strings.Contains(why, awaitsLeader) {
				t.Fatalf("%q: a seed says %q, want it to wait while its address may be stale", lists, why)
			}
			time.Sleep(3 * splitBrainEvery)
			for _, m := range fresh {
				if got, want := m.peers.cluster(), old[0].peers.cluster(); got != want {
					t.Errorf("%q: %s belongs to %q, want %q", lists, m.cfg.ID, got, want)
				}
			}
		})
	}
}
