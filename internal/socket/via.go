// SPDX-License-Identifier: Apache-2.0

package socket

import (
	"context"
	"net"
	"net/netip"
)

type viaKey struct{}

// Via returns a context with which [Dial] connects to ip, and does not look up the
// host. The layers above still see the host's name, which HTTPS needs. A dial
// function of the program's own ignores it.
func Via(ctx context.Context, ip netip.Addr) context.Context {
	return context.WithValue(ctx, viaKey{}, ip)
}

// Target returns the address to which [Dial] connects for addr.
func Target(ctx context.Context, addr string) string {
	ip, ok := ctx.Value(viaKey{}).(netip.Addr)
	if _, port, err := net.SplitHostPort(addr); ok && err == nil {
		return net.JoinHostPort(ip.String(), port)
	}
	return addr
}
