// SPDX-License-Identifier: Apache-2.0

package discover

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/zk/zk/internal/ensemble"
	"github.com/zk/zk/internal/platform/hostaddr"
)

// Func discovers instances by calling a function of your own, for example one
// that queries a service registry. The function returns the addresses of all
// instances, each as "host:port". It may leave out the calling instance's own
// address.
//
// The function should return quickly, because ctx is canceled after 1 to 5
// seconds, or later on a busy host. It is called in these situations:
//
//   - A member calls it repeatedly until the member belongs to an ensemble, and
//     again whenever it knows no leader.
//   - The leader calls it every 10 seconds.
//   - Any member calls it when a new instance contacts that member.
type Func func(ctx context.Context) ([]string, error)

// Gathering lets a Func be used as zk.Config.Discover. It is called by package
// zk, and programs do not need to call it.
func (f Func) Gathering() (ensemble.Gathering, error) {
	if f == nil {
		return nil, errors.New("nil function")
	}
	return ensemble.Gathering(f), nil
}

// Names discovers instances through DNS or from a fixed list. It holds one or
// more names, separated by white space, which are looked up again whenever the
// addresses are needed. A name has one of two forms:
//
//   - A host and a port, such as "app:7000", stands for that port at every
//     address that the host has in DNS. Names normally uses only the IPv4
//     addresses. It uses the IPv6 addresses instead if the host has no IPv4
//     address, or if this machine has no route to those addresses. The host can
//     also be a single machine's name, or an IP address.
//   - A name that begins with an underscore, such as "_zk._tcp.app", stands for
//     the hosts and ports in its SRV records.
//
// For a fixed list, give one name for each instance:
//
//	discover.Names("a.example:7000 b.example:7000 c.example:7000")
type Names string

// Gathering lets Names be used as zk.Config.Discover. It is called by package
// zk, and programs do not need to call it.
func (n Names) Gathering() (ensemble.Gathering, error) {
	names := strings.Fields(string(n))
	if len(names) == 0 {
		return nil, errors.New("no name to look up")
	}
	for _, name := range names {
		if strings.HasPrefix(name, "_") {
			continue
		}
		host, port, err := net.SplitHostPort(name)
		if p, bad := strconv.ParseUint(port, 10, 16); err != nil || host == "" || bad != nil || p == 0 {
			return nil, fmt.Errorf("%q is neither host:port nor the name of SRV records, such as _zk._tcp.app", name)
		}
	}
	return func(ctx context.Context) ([]string, error) { return n.resolveAll(ctx, hasRoute), nil }, nil
}

func hasRoute(to netip.Addr) bool { return hostaddr.Source(to.Unmap()).IsValid() }

// resolveAll returns the addresses of all names. If a name has no address, or
// its lookup fails, the name itself is returned as a placeholder. No instance
// responds at the placeholder, and members bootstrap only once every address
// has responded. The placeholder thus keeps them from bootstrapping too early,
// with an incomplete list.
func (n Names) resolveAll(ctx context.Context, routed func(netip.Addr) bool) (addrs []string) {
	for name := range strings.FieldsSeq(string(n)) {
		found := resolveName(ctx, name, routed)
		if len(found) == 0 {
			found = []string{name}
		}
		addrs = append(addrs, found...)
	}
	return addrs
}

func resolveName(ctx context.Context, name string, routed func(netip.Addr) bool) (addrs []string) {
	if strings.HasPrefix(name, "_") {
		_, records, _ := net.DefaultResolver.LookupSRV(ctx, "", "", name)
		for _, r := range records {
			addrs = append(addrs, net.JoinHostPort(strings.TrimSuffix(r.Target, "."), strconv.Itoa(int(r.Port))))
		}
		return addrs
	}
	host, port, _ := net.SplitHostPort(name)
	if ip, err := netip.ParseAddr(host); err == nil { // skip the resolver, which would drop an IPv6 zone
		return []string{net.JoinHostPort(ip.Unmap().String(), port)}
	}
	// Use only one address family, so that an instance with both an IPv4 and an
	// IPv6 address is not counted twice.
	ips, _ := net.DefaultResolver.LookupNetIP(ctx, "ip4", host)
	if !slices.ContainsFunc(ips, routed) {
		six, _ := net.DefaultResolver.LookupNetIP(ctx, "ip6", host)
		if len(ips) == 0 || slices.ContainsFunc(six, routed) {
			ips = six
		}
	}
	for _, ip := range ips {
		addrs = append(addrs, net.JoinHostPort(ip.Unmap().String(), port))
	}
	return addrs
}
