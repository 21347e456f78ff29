// SPDX-License-Identifier: Apache-2.0

package recipes

// DialAddr returns the "host:port" at which to call the instance. With tls that is
// its TLS port, if it has one. ok is false if the instance is not enabled, or has
// no address or no port. Curator allows that, and a dialer would then choose its
// own host.
func (in Instance[T]) DialAddr(tls bool) (addr string, ok bool) {
	if tls && in.TLS != 0 {
		in.Port = in.TLS
	}
	if !in.Enabled || in.Address == "" || in.Port == 0 {
		return "", false
	}
	return in.HostPort(), true
}
