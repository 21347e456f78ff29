// SPDX-License-Identifier: Apache-2.0

package layout

import "strings"

// Escape percent-encodes an arbitrary key so that it can be part of a znode's
// name. The result is the same as that of url.PathEscape in Go 1.26. Escape
// does not call that function, because all processes must map a key to the same
// znode, whichever version of Go they were built with.
func Escape(key string) string {
	const (
		kept   = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_.~$&+:=@"
		digits = "0123456789ABCDEF"
	)
	name := make([]byte, 0, len(key))
	for _, c := range []byte(key) {
		if strings.IndexByte(kept, c) >= 0 {
			name = append(name, c)
		} else {
			name = append(name, '%', digits[c>>4], digits[c&15])
		}
	}
	return string(name)
}
