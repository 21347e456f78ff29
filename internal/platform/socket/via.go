// SPDX-License-Identifier: Apache-2.0

package socket

import (
	"context"
	"net"
	"net/netip"
)

type viaKey struct{}

// Via returns a context that makes [Dial] connect to ip instead of looking up
// the host name in its address. The layers above Dial still see the host name,
// which HTTPS needs. A dial function that the program supplies itself ignores
// the IP address.
func Via(ctx context.Context, ip netip.Addr) context.Context {
	return context.WithValue(ctx, viaKey{}, ip)
}

// Target returns the address to which [Dial] connects for addr. This is addr
// itself, unless ctx comes from [Via], in which case the host is replaced with
// the IP address that was given to Via.
func Target(ctx context.Context, addr string) string {
	ip, ok := ctx.Value(viaKey{}).(netip.Addr)
	if _, port, err := net.SplitHostPort(addr); ok && err == nil {
		return net.JoinHostPort(ip.String(), port)
	}
	return addr
}
