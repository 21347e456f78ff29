// SPDX-License-Identifier: Apache-2.0

package socket

import (
	"context"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

// HostOf returns the host of addr, and reports whether addr is a "host:port" or
// a URL with a host, as opposed to a path or a name of another form.
func HostOf(addr string) (host string, ok bool) {
	host, port, err := net.SplitHostPort(addr)
	if _, badPort := strconv.ParseUint(port, 10, 16); err == nil && badPort == nil && !strings.Contains(host, "/") {
		return host, true
	}
	u, err := url.Parse(addr)
	if err != nil || u.Host == "" || u.Scheme == "unix" {
		return "", false
	}
	return u.Hostname(), true
}

// BeyondLoopback reports whether addr is a "host:port" or a URL whose host is
// neither a loopback address nor a localhost name. It does not use the network.
// It returns false for an address of any other form, such as a path.
func BeyondLoopback(addr string) bool {
	host, ok := HostOf(addr)
	if !ok {
		return false
	}
	if ip, err := netip.ParseAddr(host); err == nil {
		return !ip.IsLoopback()
	}
	host = strings.ToLower(strings.TrimSuffix(host, "."))
	return host != "localhost" && !strings.HasSuffix(host, ".localhost")
}

// BindsBeyondLoopback reports whether other machines might reach a socket that
// zk opens at addr. zk listens on loopback if addr has no host. A host name is
// looked up, and counts as loopback only if the lookup succeeds and returns
// nothing but loopback addresses.
func BindsBeyondLoopback(ctx context.Context, addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	if err != nil || host == "" || !BeyondLoopback(net.JoinHostPort(host, "0")) {
		return false
	}
	ips, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	return err != nil || slices.ContainsFunc(ips, func(ip netip.Addr) bool { return !ip.IsLoopback() })
}
