// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"path"
	"strings"

	"github.com/zk/zk/internal/zkpath"
)

// relativePath returns the path of the znode to, relative to the znode from.
// The result may contain ".." elements.
func relativePath(from, to string) string {
	up := ""
	for ; !zkpath.Within(to, from); from = zkpath.Parent(from) {
		up += "../"
	}
	return path.Clean(up + "./" + strings.TrimPrefix(to, from))
}
