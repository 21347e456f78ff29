// SPDX-License-Identifier: Apache-2.0

package zkgrpc

import "github.com/zk/zk/recipes"

// addressOf returns where an instance is called, and false if it cannot be. Curator
// allows one without an address, for which a dialer would choose its own host.
//
// zkhttp and zkgrpc are in different modules, so each has this file. A test keeps
// the two the same.
func addressOf[T any](in recipes.Instance[T], tls bool) (string, bool) {
	if tls && in.TLS != 0 {
		in.Port = in.TLS
	}
	return in.HostPort(), in.Enabled && in.Address != "" && in.Port != 0
}
