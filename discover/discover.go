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
	"github.com/zk/zk/internal/hostaddr"
)

// Func returns the addresses of all instances, each as "host:port". It may
// leave out the caller's own. A member calls it repeatedly until it belongs to
// an ensemble, and later while it knows no leader. The leader calls it every 10
// seconds, and any member when a new instance probes it. It should return
// quickly: ctx is canceled after 1 to 5 seconds, or later on a busy host.
type Func func(ctx context.Context) ([]string, error)

// Gathering is called by package zk.
func (f Func) Gathering() (ensemble.Gathering, error) {
	if f == nil {
		return nil, errors.New("nil function")
	}
	return ensemble.Gathering(f), nil
}

// Names says where the instances are. It is one name, or several that are
// separated by white space. Each is looked up again when needed.
//
//   - "app:7000" is port 7000 at every address that app has in the DNS: its
//     IPv4 addresses, or those of IPv6 if there are none or this host has no
//     route to them. It can also be the name of a single host, or an address.
//   - "_zk._tcp.app" stands for the hosts and ports in its SRV records.
//
// A fixed list has a name for each instance: "a.example:7000 b.example:7000
// c.example:7000".
type Names string

// Gathering is called by package zk.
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

// resolveAll returns all addresses of all names. If a name has none, or its
// lookup fails, it returns the name itself. No instance answers there, so the
// members do not mistake the remaining addresses for the whole list and
// bootstrap too early.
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
	if ip, err := netip.ParseAddr(host); err == nil { // the resolver would drop its zone
		return []string{net.JoinHostPort(ip.Unmap().String(), port)}
	}
	// An instance that has both families must count once, so only one is used.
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
