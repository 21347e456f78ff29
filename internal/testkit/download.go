// SPDX-License-Identifier: Apache-2.0

package testkit

import (
	"os"
	"path/filepath"
)

// IsDownload reports whether root holds the root module as the go command downloads
// it, which is without the nested modules. A git checkout never counts as that, so
// whatever is missing from a checkout fails its tests.
func IsDownload(root string) bool {
	for _, name := range []string{".git", "internal/e2e/go.mod"} {
		if _, err := os.Stat(filepath.Join(root, name)); err == nil {
			return false
		}
	}
	return true
}
