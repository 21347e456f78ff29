// SPDX-License-Identifier: Apache-2.0

package layout

import (
	"strings"
	"testing"
)

func FuzzUnescape(f *testing.F) {
	f.Add("a b", "a$")
	f.Add("é=", "z")
	f.Add("%zz%4", "%41")
	f.Add("a", "a/")
	f.Fuzz(func(t *testing.T, a, b string) {
		if got := Unescape(EscapeField(a)); got != a {
			t.Errorf("%q comes back as %q", a, got)
		}
		if got, want := CompareUnescaped(EscapeField(a), EscapeField(b)), strings.Compare(a, b); got != want {
			t.Errorf("the escaped forms of %q and %q compare as %d, want %d", a, b, got, want)
		}
		if got, want := CompareUnescaped(a, b), strings.Compare(Unescape(a), Unescape(b)); got != want {
			t.Errorf("%q and %q compare as %d, want %d", a, b, got, want)
		}
	})
}
