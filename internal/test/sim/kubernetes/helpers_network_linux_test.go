// SPDX-License-Identifier: Apache-2.0

package kubernetes

import (
	"fmt"
	"net/netip"
	"strings"
	"sync/atomic"

	"github.com/zk/zk/internal/test/sim/namespaces/netns"
	"github.com/zk/zk/internal/test/testproc"
)

// EndpointSlices refuse addresses in 127/8, so these are from the range for tests.
const subnet, gateway = "198.18.0.0/16", "198.18.0.1"

// startRouter makes this process's namespace the pods' router and their DNS. Packets
// to an address that no pod has vanish.
func startRouter() (stop func(), err error) {
	dns, stop, err := testproc.ServeNames(lookUp)
	if err != nil {
		return nil, err
	}
	if err := shell(`ip addr add %[1]s dev lo; ip route add blackhole %[2]s
		echo 1 >/proc/sys/net/ipv4/ip_forward; echo 1 >/proc/sys/net/ipv4/conf/all/route_localnet
		nft 'table ip dns { chain rules { type nat hook prerouting priority -100; udp dport 53 dnat to %[3]s; }; }'`,
		gateway, subnet, dns); err != nil {
		stop()
		return nil, err
	}
	return stop, nil
}

// lookUp answers as the cluster's DNS does for a headless Service.
func lookUp(name string, kind uint16) (records [][]byte, found bool) {
	const ipv4 = 1
	service, namespace, _ := strings.Cut(strings.TrimSuffix(name, ".svc.cluster.local"), ".")
	ips := endpoints(namespace, service)
	if kind == ipv4 {
		for _, ip := range ips {
			records = append(records, netip.MustParseAddr(ip).AsSlice())
		}
	}
	return records, len(ips) > 0
}

func resolvConf(namespace string) []byte {
	return fmt.Appendf(nil, "nameserver %s\nsearch %s.svc.cluster.local\noptions ndots:5\n", gateway, namespace)
}

var links atomic.Int32

// plug connects a namespace to the router, with an address that no pod has had.
func plug(ns netns.Namespace) (ip string, err error) {
	n := links.Add(1)
	ip = fmt.Sprintf("198.18.%d.%d", 1+n/250, 1+n%250)
	if err := shell(`ip link add pod%[1]d type veth peer name eth0 netns %[2]d
		ip link set pod%[1]d up; ip route add %[3]s dev pod%[1]d`, n, ns.ID(), ip); err != nil {
		return "", err
	}
	return ip, run(ns.Script(`ip link set lo up; ip addr add %s dev eth0; ip link set eth0 up
		ip route add %[2]s dev eth0; ip route add default via %[2]s`, ip, gateway))
}
