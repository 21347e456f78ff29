// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/transport/memnet"
)

func TestMemberStopsIfItsDiskFailsAtTheFirstEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New(1)
		disk := &failingDisk{InmemStore: raft.NewInmemStore()}
		disk.after.Store(new(func(*raft.Log) bool { return true }))
		peers := append(votersNamed("a"), Peer{ID: "b", Addr: "b"}) // an observer does not write it first
		m := open(t, plan{Config: Config{ID: "a", Peers: peers, Transport: network.Host("a")}, disk: disk})
		// A failed test would wait for the member in its cleanup.
		hangs := time.AfterFunc(time.Minute, func() { panic("the member hangs, want it to stop") })
		defer hangs.Stop()
		<-m.done
		if m.Life.Failure() == nil {
			t.Error("it has stopped without a cause, want the disk's error")
		}
	})
}
