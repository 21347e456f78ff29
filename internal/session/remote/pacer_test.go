// SPDX-License-Identifier: Apache-2.0

package remote_test

import (
	"bytes"
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/zktest"
)

// Messages that take longer than the session's timeout cost neither the lease nor
// the connection, and use the whole link (RS-14).
func TestLargeMessagesOnLowBandwidthLinkKeepTheLease(t *testing.T) {
	for _, link := range []struct {
		rate, size int
		delay      time.Duration
	}{
		{100_000, 1_000_000, 0}, {20_000, 400_000, 100 * time.Millisecond}, {100_000, 1_000_000, 250 * time.Millisecond},
	} {
		t.Run(fmt.Sprint(link), func(t *testing.T) {
			rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
				s, data := rig.RemoteSession(t, ctx, c, "client"), rig.Pattern(link.size)
				_, err := s.Create(ctx, "/fast", data, 0) // the link was not always slow
				must(t, err)
				time.Sleep(s.Timeout() / 2)
				c.ClientNetwork().Narrow("client", zktest.Name(0), link.rate)
				c.ClientNetwork().Slow("client", zktest.Name(0), link.delay)
				lease, began := s.Context(), time.Now()
				must(t, s.View(ctx, func(v *zk.View) error { // which would end with the connection
					_, err := s.Create(ctx, "/slow", data, 0)
					must(t, err)
					got, _, err := s.Get(ctx, "/slow")
					must(t, err)
					if !bytes.Equal(got, data) {
						t.Error("the data has changed")
					}
					_, err = v.Get("/")
					return err
				}))
				least := 2 * time.Duration(link.size) * time.Second / time.Duration(link.rate)
				if took := time.Since(began); lease.Err() != nil || took < least || took > least*3/2 {
					t.Errorf("it took %v where the link needs %v, and the lease: %v; want at most half as long again, and a live lease", took, least, context.Cause(lease))
				}
			})
		})
	}
}

// A link that is too slow for a lease still delivers a message in the end, and
// the session works again afterwards.
func TestLargeWriteOnVeryLowBandwidthLinkEnds(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := rig.RemoteSession(t, ctx, c, "client")
		c.ClientNetwork().Narrow("client", zktest.Name(0), 4000)
		_, err := s.Create(ctx, "/slow", rig.Pattern(200_000), 0)
		must(t, err)
		rig.Eventually(t, "no lease", func() bool { return s.State() == zk.StateActive })
	})
}

// The member renews a lease even while it reads no other request, because the
// client has more replies to take than may wait (RS-8).
func TestRenewalsPassABacklog(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, data := rig.RemoteSession(t, ctx, c, "client"), rig.Pattern(1_000_000)
		_, err := s.Create(ctx, "/big", data, 0)
		must(t, err)
		time.Sleep(s.Timeout() / 2)
		c.ClientNetwork().Narrow("client", zktest.Name(0), 400_000)
		lease := s.Context()
		var callers sync.WaitGroup
		for range 12 {
			callers.Go(func() {
				got, _, err := s.Get(ctx, "/big")
				if err == nil {
					_, err = s.Set(ctx, "/", data[:100_000], zk.AnyVersion)
				}
				if err != nil || !bytes.Equal(got, data) {
					t.Errorf("%d bytes, %v; want the %d that were written", len(got), err, len(data))
				}
			})
		}
		callers.Wait()
		must(t, context.Cause(lease))
	})
}

// A renewal that overtakes events does not count as having seen them (RS-7).
func TestOvertakenEventIsNotLost(t *testing.T) {
	rig.Bubble(t, 1, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, other := rig.RemoteSession(t, ctx, c, "client"), rig.Session(t, ctx, c.Member(0))
		_, err := other.Create(ctx, "/big", rig.Pattern(1_000_000), 0)
		must(t, err)
		_, _, changed, err := s.GetW(ctx, "/")
		must(t, err)
		c.ClientNetwork().Narrow("client", zktest.Name(0), 100_000)
		go s.Get(ctx, "/big")
		time.Sleep(time.Second)
		_, err = other.Set(ctx, "/", nil, zk.AnyVersion)
		must(t, err)
		time.Sleep(s.Timeout() / 2)
		c.ClientNetwork().Crash("client")
		if ev := rig.Next(t, changed); ev.Type != zk.EventChanged {
			t.Errorf("got %+v, want EventChanged", ev)
		}
	})
}
