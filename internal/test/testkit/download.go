// SPDX-License-Identifier: Apache-2.0

package testkit

import (
	"os"
	"path/filepath"
)

// IsDownload reports whether the directory root holds a copy of the root module
// that the go command has downloaded. Such a copy lacks the nested modules, so
// tests cannot check them there. IsDownload returns false for any git checkout,
// so that a file that is missing from a checkout still fails the tests.
func IsDownload(root string) bool {
	for _, name := range []string{".git", "internal/test/e2e/go.mod"} {
		if _, err := os.Stat(filepath.Join(root, name)); err == nil {
			return false
		}
	}
	return true
}
