// SPDX-License-Identifier: Apache-2.0

package queue

import (
	"testing"

	"github.com/zk/zk"
)

// A failure record leads back to its source, and no record leads to an invalid
// path.
func FuzzFailureSource(f *testing.F) {
	for _, source := range []string{"/", "/a", "/ab", "/a/b", "/a/b/c", "/x/y", "../../..", "..a"} {
		f.Add("/", source)
		f.Add("/a/b", source)
	}
	f.Fuzz(func(t *testing.T, dead, source string) {
		if zk.ValidPath(dead) != nil {
			return
		}
		if got := (&failureRecord{Source: source}).sourcePath(dead); got != "" && zk.ValidPath(got) != nil {
			t.Errorf("%q from %q is %q, want nothing or a valid path", source, dead, got)
		}
		if zk.ValidPath(source) != nil {
			return
		}
		r := failureRecord{Source: relativePath(dead, source)}
		if got := r.sourcePath(dead); got != source {
			t.Errorf("%q from %q is stored as %q and read as %q, want the original", source, dead, r.Source, got)
		}
	})
}
