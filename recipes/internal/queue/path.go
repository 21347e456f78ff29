// SPDX-License-Identifier: Apache-2.0

package queue

import (
	"path"
	"strings"

	"github.com/zk/zk/internal/util/zkpath"
)

// relativePath returns the relative path that leads from the first znode to the
// second. The result may contain ".." elements.
func relativePath(from, to string) string {
	up := ""
	for ; !zkpath.Within(to, from); from = zkpath.Parent(from) {
		up += "../"
	}
	return path.Clean(up + "./" + strings.TrimPrefix(to, from))
}
