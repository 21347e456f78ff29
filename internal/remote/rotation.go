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
)

// Dialer says where the members are, and how to reach one.
type Dialer struct {
	Servers func(ctx context.Context) ([]string, error)
	Dial    func(ctx context.Context, addr string) (net.Conn, error)
}

// rotation dials the members in turn.
type rotation struct {
	Dialer
	servers []string // as discovered last
	next    int
	last    string
	strays  strays
}

// advance moves last on to the next server. It discovers them again after each
// round, and shuffles them so that clients spread over the members.
func (r *rotation) advance(ctx context.Context) error {
	if r.next == len(r.servers) {
		found, err := r.Servers(ctx)
		if err == nil && len(found) > 0 {
			r.servers = slices.Clone(found)
			maps.DeleteFunc(r.strays.byAddr, func(addr string, _ stray) bool { return !slices.Contains(found, addr) })
		} else if len(r.servers) == 0 { // else the old list is better than none
			return fmt.Errorf("discover: %w", cmp.Or(err, errors.New("no servers")))
		}
		list := r.servers
		rand.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
		if end := len(list) - 1; list[0] == r.last { // it has just failed
			list[0], list[end] = list[end], list[0]
		}
		r.next = 0
	}
	r.last = r.servers[r.next]
	r.next++
	return nil
}
