// SPDX-License-Identifier: Apache-2.0

package layout

import "strings"

// Escape turns any key into a part of a znode's name, as url.PathEscape of Go 1.26
// does. All processes must find the same znode, whichever Go has built them.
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
