// SPDX-License-Identifier: Apache-2.0

package recipes

// DialAddr returns the "host:port" at which to call the instance. If tls is
// true and the instance has a TLS port, DialAddr uses that port.
//
// DialAddr returns false if the instance is not enabled, or lacks an address or
// a port. An instance that was registered by Apache Curator may have no
// address, and dialing an empty address would connect the caller to its own
// machine.
func (in Instance[T]) DialAddr(tls bool) (addr string, ok bool) {
	if tls && in.TLS != 0 {
		in.Port = in.TLS
	}
	if !in.Enabled || in.Address == "" || in.Port == 0 {
		return "", false
	}
	return in.HostPort(), true
}
