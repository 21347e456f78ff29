// SPDX-License-Identifier: Apache-2.0

package remote_test

import (
	"context"
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/internal/test/testsize"
)

func TestSessionOpensOnABusyMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const takes = 12 * time.Second
		serve := to(alone(t, "ours"))
		var a addresses
		a.point(func(nc net.Conn) {
			time.Sleep(takes)
			serve(nc)
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, s := a.open(t, ctx)
		reaches(t, s, "ours")
	})
}

// A client skips an address that leads to another ensemble (RS-13).
func TestStrayAddressIsSkipped(t *testing.T) {
	testsize.SkipByDefault(t, "it simulates minutes")
	synctest.Test(t, func(t *testing.T) {
		ours, other := to(alone(t, "ours")), to(alone(t, "other"))
		var a addresses
		a.point(ours, ours, ours)
		client, s := a.open(t, t.Context())
		for range 20 {
			a.point(other, ours, other)
			reaches(t, s, "ours")
			second, err := client.NewSession(t.Context(), zk.SessionConfig{})
			must(t, err)
			reaches(t, second, "ours")
			must(t, second.Close())
		}
		a.point(nil, nil, other)
		after(10 * time.Minute)
		must(t, s.Err())
		a.point(ours, nil, other)
		<-s.Done() // it has expired there
		reaches(t, client, "ours")
		if err := s.Sync(t.Context()); errors.Is(err, zk.ErrOtherHistory) || !a.logged("skipping an address") {
			t.Errorf("%v, or the log is silent; want no ErrOtherHistory, and \"skipping an address\" in the log", err)
		}
	})
}

// While discovery fails, its last addresses may all pass to another ensemble. The
// client follows them only once discovery confirms them (RS-15).
func TestLastAddressesMoveNoClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ours, other := to(alone(t, "ours")), to(alone(t, "other"))
		var a addresses
		discovery := func(err error) {
			a.mu.Lock()
			defer a.mu.Unlock()
			a.lookUpErr = err
		}
		a.point(ours, ours, ours)
		client, s := a.open(t, t.Context())
		discovery(errors.New("the DNS is down"))
		a.point(other, other, other)
		after(s.Timeout() / 2)
		a.point(other, ours, other)
		reaches(t, s, "ours")

		a.point(other, other, other)
		after(10 * time.Minute)
		must(t, s.Err())
		discovery(nil)
		<-s.Done()
		reaches(t, client, "other")
	})
}

// A stray server with other users refuses the client before it names its
// ensemble (RS-13).
func TestStrayThatRefusesStopsNoNewSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, m := t.Context(), alone(t, "ours")
		refused := map[string]bool{}
		client, err := zk.OpenRemote(ctx, zk.RemoteConfig{
			Servers: func(context.Context) ([]string, error) { return []string{"a", "b"}, nil },
			Dial: func(_ context.Context, addr string) (net.Conn, error) {
				if refused[addr] {
					return nil, zk.ErrAuthFailed
				}
				near, far := net.Pipe()
				go to(m)(far)
				return near, nil
			},
		})
		must(t, err)
		defer client.Close()
		refused["a"] = true
		for range 20 {
			_, err := client.NewSession(ctx, zk.SessionConfig{})
			must(t, err)
		}
		refused["b"] = true
		_, err = client.NewSession(ctx, zk.SessionConfig{})
		rig.Wants(t, err, zk.ErrAuthFailed)
	})
}

// A client skips a server of another ensemble behind a load balancer (RS-13).
func TestStrayBehindALoadBalancerIsSkipped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ours, other := to(alone(t, "ours")), to(alone(t, "other"))
		var a addresses
		a.point(ours)
		_, s := a.open(t, t.Context())
		turns := make(chan func(net.Conn), 4)
		for range 5 {
			for _, next := range []func(net.Conn){other, other, other, ours} {
				turns <- next
			}
			a.point(func(nc net.Conn) { (<-turns)(nc) })
			reaches(t, s, "ours")
		}
	})
}
