// SPDX-License-Identifier: Apache-2.0

package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/monitor"
	"github.com/zk/zk/cmd/zkctl/internal/zoocfg"
	"github.com/zk/zk/internal/util/wait"
)

// These constants are for awaitStandalone. askEvery is the interval at which it
// checks on a standalone server, and askTimeout limits each request to another
// server.
const (
	askEvery   = 200 * time.Millisecond
	askTimeout = time.Second
)

// awaitStandalone delays the first start of a member while another server in
// its zoo.cfg still runs standalone. It returns false if ctx is canceled.
//
// Suppose that an operator grows a standalone server into an ensemble, and
// starts the new members first. The standalone server has the data, but does
// not listen for other members until it is restarted. If the new members did
// not wait for that restart, they would bootstrap an empty ensemble without
// that server.
func (f *Config) awaitStandalone(ctx context.Context, log *slog.Logger) bool {
	if f.hasMemberData() {
		return true
	}
	ask := monitor.Client{Timeout: askTimeout}
	var asked []zoocfg.Server
	for _, s := range f.otherVoters {
		if addr := f.clientAddrOf(s); addr != "" {
			ask.Addrs, asked = append(ask.Addrs, addr), append(asked, s)
		}
	}
	statuses, _ := ask.Statuses(ctx) // errors are expected, since most servers are not running yet
	dialer := net.Dialer{Timeout: askTimeout}
	for i, s := range asked {
		for attempt := 0; statuses[i].Mode == "standalone"; attempt++ {
			if conn, err := dialer.DialContext(ctx, "tcp", s.Addr); err == nil {
				conn.Close()
				break
			}
			if attempt == 0 {
				log.Warn("waiting for "+s.Key+", which runs standalone and has the data: "+
					"restart it with the same server.N lines", "clients", ask.Addrs[i], "members", s.Addr)
			}
			if !wait.Sleep(ctx, askEvery) {
				return false
			}
		}
	}
	return ctx.Err() == nil
}

// clientAddrOf returns the address at which the server s serves clients, or ""
// if that is unknown. The server.N line of s may have no client port.
// clientAddrOf then assumes that s uses the same zoo.cfg as this member, and so
// has the same client port.
func (f *Config) clientAddrOf(s zoocfg.Server) string {
	host, port, _ := net.SplitHostPort(s.ClientAddr)
	if host == "" || net.ParseIP(host).IsUnspecified() {
		host, _, _ = net.SplitHostPort(s.Addr)
	}
	if port == "" {
		_, port, _ = net.SplitHostPort(f.ClientAddr)
	}
	if port == "0" {
		return ""
	}
	return net.JoinHostPort(host, port)
}

// builtInZnodes is the number of znodes in an empty tree: /, /zookeeper,
// /zookeeper/config and /zookeeper/quota.
const builtInZnodes = 4

// explainOtherEnsemble adds advice to err if it matches zk.ErrClusterMismatch,
// which means that other configured servers belong to a different ensemble.
// Other errors are returned unchanged.
//
// Suppose that new servers start while the old server that has the data is
// down. They form a separate, empty ensemble, and both the old server and the
// new ones can then get zk.ErrClusterMismatch. The two sides need different
// advice, so explainOtherEnsemble checks whether this member has any znodes.
// The advice never tells the user to delete anything.
func (f *Config) explainOtherEnsemble(ctx context.Context, err error) error {
	if !errors.Is(err, zk.ErrClusterMismatch) || len(f.peers) == 0 {
		return err
	}
	in, unread := zk.Inspect(ctx, f.Dir, nil)
	if unread != nil {
		return err
	}
	anew := "the same zkctl serve and a new --dir"
	if f.ZooCfg != "" {
		anew = "zkctl serve --config " + f.ZooCfg + " --dir NEWDIR"
	}
	if in.Znodes <= builtInZnodes {
		return fmt.Errorf("%w\nThis member's tree is empty. To join the others, start it with %s", err, anew)
	}
	return fmt.Errorf("%w\nThis member's data is intact in %s (znodes: %d). To serve it, stop the other ensemble's "+
		"servers, and start this one again. Then start those with their old directories if they have them, "+
		"and otherwise with %s", err, f.Dir, in.Znodes-builtInZnodes, anew)
}
