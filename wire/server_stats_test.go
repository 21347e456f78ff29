// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"maps"
	"math"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/zktest"
)

func TestMeanLatencySurvivesOverflow(t *testing.T) {
	l := latency{count: math.MaxInt64/10 - 1, sum: (math.MaxInt64/10 - 1) * 10}
	for range 3 {
		l.add(10)
		if got := l.avg(); got != 10 {
			t.Errorf("the mean is %v, want 10ns", got)
		}
	}
}

func TestRequestsOfGoClientsAreCounted(t *testing.T) {
	bubble(t, 1, zktest.Config{}, nil, func(t *testing.T, e *ensemble) {
		ctx := t.Context()
		client, err := Open(ctx, ClientConfig{Servers: []string{portName(0)}, Dial: e.dialClient})
		testkit.Must(t, err)
		defer client.Close()
		s, err := client.Session(ctx)
		testkit.Must(t, err)
		for range 20 {
			_, err = s.Set(ctx, "/", make([]byte, 100), zk.AnyVersion)
			testkit.Must(t, err)
			_, _, err = s.Get(ctx, "/")
			testkit.Must(t, err)
		}
		e.StallDisk(0, time.Second)
		during := make(chan int64, 1)
		time.AfterFunc(time.Second/2, func() { during <- e.servers[0].Stats().Outstanding })
		_, err = s.Set(ctx, "/", nil, zk.AnyVersion)
		testkit.Must(t, err)

		st := e.servers[0].Stats()
		if st.Updates.Count != 21 || st.Reads.Count != 20 || min(st.Received, st.Sent) < 41 || min(st.BytesReceived, st.BytesSent) < 2000 {
			t.Errorf("got %+v, want 21 writes and 20 reads, with their messages and bytes", st)
		}
		if n := <-during; n != 1 || st.Outstanding != 0 || st.MaxLatency < time.Second {
			t.Errorf("%d requests are outstanding during a write and %d after it, and it took %v; want 1, 0 and 1s", n, st.Outstanding, st.MaxLatency)
		}
	})
}

func TestStalledFollowerIsNotSynced(t *testing.T) {
	bubble(t, 3, zktest.Config{}, nil, func(t *testing.T, e *ensemble) {
		ctx, leader := t.Context(), e.leader()
		s := rig.Session(t, ctx, e.Member(leader))
		e.StallDisk((leader+1)%3, 20*time.Second)
		for _, want := range []int64{1, 2} {
			for range 15 {
				_, err := s.Set(ctx, "/", nil, zk.AnyVersion)
				testkit.Must(t, err)
				time.Sleep(time.Second)
			}
			if got := maps.Collect(e.servers[leader].Figures(ctx)); got["synced_followers"] != want || got["learners"] != int64(2) {
				t.Errorf("%v of %v followers are synced, want %d of 2", got["synced_followers"], got["learners"], want)
			}
		}
	})
}
