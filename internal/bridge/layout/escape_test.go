// SPDX-License-Identifier: Apache-2.0

package layout

import (
	"net/url"
	"testing"
)

// Released programs name their znodes with url.PathEscape, and the comments of the recipes say so.
func TestEscapeKeepsTheReleasedNames(t *testing.T) {
	const key, want = "a/b c%é,;?$&+:=@~\x00", "a%2Fb%20c%25%C3%A9%2C%3B%3F$&+:=@~%00"
	if got := Escape(key); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	for c := range 256 {
		key := string([]byte{byte(c)})
		if got, want := Escape(key), url.PathEscape(key); got != want {
			t.Errorf("%q: got %q, but url.PathEscape has %q", key, got, want)
		}
	}
}
