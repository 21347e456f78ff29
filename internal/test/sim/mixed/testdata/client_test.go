// SPDX-License-Identifier: Apache-2.0

package mixed

import (
	"testing"

	today "github.com/zk/zk/internal/test/sim/mixed/testdata/member"
	released "github.com/zk/zk/internal/test/sim/mixed/testdata/released/member"
)

func TestClientsWorkWithTheOtherRelease(t *testing.T) {
	for voters, checkClient := range map[string]func(*testing.T, today.Host, []string, func()){
		"new1 new2 new3": released.CheckClient,
		"old1 old2 old3": today.CheckClient,
	} {
		run(t, "", voters, func(e *ensemble) {
			var ports []string
			for _, id := range e.ids {
				port := id + ":2181"
				ports = append(ports, port)
				defer e.m[id].Serve(e.net.Host(port))()
			}
			checkClient(e.T, e.net.Host("client"), ports, func() {
				for _, port := range ports {
					e.net.Reset("client", port)
				}
			})
		})
	}
}
