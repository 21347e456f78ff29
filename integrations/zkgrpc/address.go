// SPDX-License-Identifier: Apache-2.0

package zkgrpc

import "github.com/zk/zk/recipes"

// addressOf is recipes.Instance.DialAddr, which the release in go.mod does not have.
func addressOf[T any](in recipes.Instance[T], tls bool) (addr string, ok bool) {
	if tls && in.TLS != 0 {
		in.Port = in.TLS
	}
	if !in.Enabled || in.Address == "" || in.Port == 0 {
		return "", false
	}
	return in.HostPort(), true
}
