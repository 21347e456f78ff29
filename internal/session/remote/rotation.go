// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"slices"

	"github.com/zk/zk/internal/session"
)

// Dialer tells a Link how to find the members and how to connect to them. Its
// fields mirror those of zk.RemoteConfig. Dialer.Auth corresponds to
// RemoteConfig.GetAuth.
type Dialer struct {
	Servers     func(ctx context.Context) ([]string, error)
	Dial        func(ctx context.Context, addr string) (net.Conn, error)
	Auth        func(ctx context.Context) ([]session.Auth, error) // may be nil
	ServersOnly bool
}

// rotation chooses the address for each connection attempt. It goes through the
// servers, meaning the addresses that Dialer.Servers has returned, one after
// another.
//
// The client also knows the addresses that the members have announced, which
// are called learned addresses. When all addresses from Dialer.Servers have
// failed, the rotation tries one learned address, and then starts over with
// those from Dialer.Servers. It tries only one learned address per round,
// because a client behind a proxy may be unable to reach any learned address
// (RS-15).
type rotation struct {
	Dialer
	home    *Home
	servers []string // the result of the latest discovery
	current bool     // a lookup has returned servers since the last connection, and no later lookup has failed
	next    int
	strays  strays
	lookup  *lookup // nil unless a lookup is running, or its result has not been read

	last       string
	learned    bool // last is a learned address, and not one of servers
	remembered bool // Dial used a cached value for last, or for its IP address
	tried      int  // servers tried since the last connection or learned address
	spares     int  // number of learned addresses that were tried
}

// advance sets r.last to the next address to try.
func (r *rotation) advance(ctx context.Context) error {
	r.learned = r.tried >= len(r.servers) && r.advanceToLearned()
	if r.learned {
		r.tried = 0
		return nil
	}
	if r.next == len(r.servers) {
		if err := r.discover(ctx); err != nil {
			return err
		}
	}
	r.last = r.servers[r.next]
	r.next++
	r.tried++
	return nil
}

func (r *rotation) advanceToLearned() bool {
	// If all servers lead to another ensemble, the client is meant to move to
	// that ensemble, so don't try the addresses of its old one.
	if r.ServersOnly || len(r.servers) == 0 || r.strays.all(r.servers) {
		return false
	}
	members := r.home.Status().Members
	for range members {
		r.spares++
		if addr := members[r.spares%len(members)]; addr != r.last && !slices.Contains(r.servers, addr) {
			r.last = addr
			return true
		}
	}
	return false
}

// discover refreshes the list of servers before the rotation starts a new round
// through that list. If the list has changed, discover shuffles it, so that
// clients spread over the members.
//
// An unchanged list is not shuffled again. A new shuffle could put the degraded
// members that have just been tried, at the end of one round, at the start of
// the next.
func (r *rotation) discover(ctx context.Context) error {
	found, err := r.lookUp(ctx)
	if err == nil && len(found) > 0 {
		r.home.noteServers(slices.Clone(found))
	} else {
		found = r.home.Status().Servers // the old list is better than none
	}
	if len(found) == 0 {
		return fmt.Errorf("discover: %w", cmp.Or(err, errors.New("no servers")))
	}
	list := slices.Clone(found)
	maps.DeleteFunc(r.strays.byAddr, func(addr string, _ stray) bool { return !slices.Contains(list, addr) })
	r.next = 0
	if slices.Equal(slices.Sorted(slices.Values(list)), slices.Sorted(slices.Values(r.servers))) {
		return nil
	}
	rand.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	if end := len(list) - 1; list[0] == r.last { // don't start with the address that has just failed
		list[0], list[end] = list[end], list[0]
	}
	r.servers = list
	return nil
}

// confirmed reports whether a recent lookup has returned r.last, the address
// that was tried last. If so, the address is part of the client's current
// configuration, and finding another ensemble there is evidence that the
// client's ensemble was replaced. An address that was cached or announced by a
// member gives no such evidence, because another ensemble may have reused it
// since.
func (r *rotation) confirmed() bool { return r.current && !r.learned && !r.remembered }

// notStray records that the attempt on r.last gave no evidence that the
// client's ensemble was replaced.
func (r *rotation) notStray() {
	if !r.learned {
		r.strays.remove(r.last)
	}
}

// reached records that the member at r.last has accepted the session.
func (r *rotation) reached() {
	clear(r.strays.byAddr)
	r.tried, r.current = 0, false
	if r.learned { // the servers may be gone, so the next reconnect also starts with a learned address
		r.tried = len(r.servers)
	}
}
