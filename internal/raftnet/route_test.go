// SPDX-License-Identifier: Apache-2.0

package raftnet

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// The Net keeps nothing of a peer that is not known as the member.
func TestStrangerLeavesNoTrace(t *testing.T) {
	for _, isMember := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			h, dials := newHub(), 0
			a, _ := member(t, h, "a", func(c *Config) { c.IsMember = func(Identity) bool { return isMember } })
			b, _ := member(t, h, "b", func(c *Config) {
				c.Met = func(_ Identity, dialed bool) {
					if !dialed {
						dials++
					}
				}
			})
			for range 3 {
				if _, err := a.Call(t.Context(), "b", 1, nil); err != nil {
					t.Fatal(err)
				}
				time.Sleep(provenWithin)
			}
			b.Offer("a")
			synctest.Wait()
			if route, offer, connection := a.route("b") != (route{}), a.hasOffer("b"), dials == 1; route != isMember || offer != isMember || connection != isMember {
				t.Errorf("it keeps a route: %t, an offer: %t, and its connection: %t; want %t", route, offer, connection, isMember)
			}
		})
	}
}

func TestOpenConnectionDoesNotVouchForItsPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, other := newHub(), errors.New("another data directory")
		var known atomic.Bool
		a, _ := member(t, h, "a", func(c *Config) {
			c.CheckPeer = func(Identity) error {
				if known.Load() {
					return other
				}
				return nil
			}
		})
		member(t, h, "b", func(*Config) {})
		for _, want := range []error{nil, other} {
			if _, err := a.Call(t.Context(), "b", 1, nil); !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
			known.Store(true)
		}
	})
}

func TestHasHostName(t *testing.T) {
	for addr, want := range map[string]bool{"a.example:1": true, "a:1": true, "127.0.0.1:1": false, "[::1]:1": false, ":1": false, "ws://a:1/zk": true, "ws://10.0.0.1/zk": false, "a": false, "": false} {
		if got := HasHostName(addr); got != want {
			t.Errorf("%q: got %t, want %t", addr, got, want)
		}
	}
}
