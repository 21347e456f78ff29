// SPDX-License-Identifier: Apache-2.0

package harness

import (
	"path/filepath"
	"testing"
)

func TestBuiltByGoRun(t *testing.T) {
	for path, want := range map[string]bool{
		"/tmp/go-build123/b001/exe/cluster": true, "/home/me/.cache/go-build/08/08535815bfc0-d/cluster": true,
		"/usr/local/bin/cluster": false, "/home/me/exe/cluster": false, "/srv/08/cluster-d/cluster": false,
	} {
		if got := builtByGoRun(filepath.FromSlash(path)); got != want {
			t.Errorf("%s: got %v, want %v", path, got, want)
		}
	}
}
