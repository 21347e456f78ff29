// SPDX-License-Identifier: Apache-2.0

package zk

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"

	"github.com/zk/zk/internal/platform/socket"
	"github.com/zk/zk/transport"
	"github.com/zk/zk/transport/memnet"
)

// exposer is implemented by a Transport that knows whether other machines can
// connect to it without authenticating.
type exposer interface{ Exposed() bool }

// checkExposure rejects a member that other machines can reach, if it would
// admit unauthenticated peers or lose its data when it stops. Open calls it
// before it touches Dir, so that a rollout can be rolled back as if nothing had
// happened. The error lists both problems, so that a user does not need a
// second failed rollout to discover the second problem.
func (c *Config) checkExposure(ctx context.Context) error {
	guarded, stored := c.Secret != nil || c.Insecure, c.hasDisk() || c.InMemory
	if c.Standalone || guarded && stored {
		return nil
	}
	addr, beyond := c.reach(ctx)
	var problems []string
	if !guarded && c.admitsStrangers(ctx) {
		problems = append(problems, fmt.Sprintf("anyone who can reach %s could join the ensemble and read everything: "+
			"set Config.Secret, or set Config.Insecure to accept that. To add a secret to a running ensemble, "+
			"set both for one rolling restart: see docs/SECURITY.md#add-a-secret", addr))
	}
	if !stored && beyond {
		problems = append(problems, fmt.Sprintf("the member at %s has no Dir, so the data would be lost when all "+
			"members stop: set Config.Dir, or set Config.InMemory to accept that", addr))
	}
	if len(problems) == 0 {
		return nil
	}
	return &Error{Op: "open", Code: ErrBadArguments, Err: errors.New(strings.Join(problems, "; and "))}
}

// reach returns the member's address, and reports whether other machines might
// reach the member there.
func (c *Config) reach(ctx context.Context) (addr string, beyond bool) {
	if c.Transport != nil {
		addr = c.Transport.Addr()
		if !hasHost(c.Transport) { // a listener for WebSockets, for example, has no address of its own
			addr = c.Advertise
		}
		return addr, !isSimulated(c.Transport) && socket.BeyondLoopback(addr)
	}
	if _, own := c.Secret.(transport.Secret); own || c.Secret == nil {
		return c.Addr, socket.BindsBeyondLoopback(ctx, c.Addr)
	}
	// The member shares one of the program's servers, and does not know where
	// that server listens. Go by the address that the other members dial.
	switch host, port, _ := net.SplitHostPort(c.Addr); {
	case c.Advertise == "":
		return c.Addr, host != "" && socket.BeyondLoopback(c.Addr)
	case isHost(c.Advertise):
		addr = net.JoinHostPort(strings.Trim(c.Advertise, "[]"), port)
	default:
		addr = c.Advertise
	}
	return addr, socket.BeyondLoopback(addr)
}

// admitsStrangers reports whether other machines could connect to a member that
// has no Secret, without authenticating.
func (c *Config) admitsStrangers(ctx context.Context) bool {
	_, beyond := c.reach(ctx)
	if t, ours := c.Transport.(*transport.Transport); ours && !hasHost(t) { // Exposed knows nothing of Advertise
		return beyond && t.Certificates(ctx) == nil
	}
	if e, ok := c.Transport.(exposer); ok {
		return e.Exposed()
	}
	return beyond
}

func hasHost(t Transport) bool {
	_, ok := socket.HostOf(t.Addr())
	return ok
}

// isSimulated reports whether t belongs to a simulated network, in which a name
// may look like any address.
func isSimulated(t Transport) bool {
	_, ok := t.(*memnet.Host)
	return ok
}

// applyInsecure does nothing unless c.Insecure is set. It lets a transport that
// uses TLS talk to members without TLS too, and logs a reminder if the member's
// port is open to other machines.
func (c *Config) applyInsecure(log *slog.Logger) {
	if !c.Insecure {
		return
	}
	if t, ok := c.Transport.(interface{ AllowPlain() }); ok {
		t.AllowPlain()
	}
	if t, ok := c.Transport.(exposer); ok && t.Exposed() {
		log.Warn("anyone who can reach this member's port can join the ensemble, read everything and vote: "+
			"give all members the same Secret, or zkctl serve --secret-file, and then turn Insecure (--insecure) off: "+
			"see docs/SECURITY.md#add-a-secret", "addr", c.Transport.Addr())
	}
}
