// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"path"
	"strings"
)

// join returns the path of a child.
func join(dir, name string) string {
	if dir == "/" {
		return "/" + name
	}
	return dir + "/" + name
}

// split returns the path of the parent, and the last name: "" for the root.
func split(path string) (dir, name string) {
	i := strings.LastIndexByte(path, '/')
	return path[:max(i, 1)], path[i+1:]
}

// base returns the last name of a path.
func base(path string) string { return path[strings.LastIndexByte(path, '/')+1:] }

// relativePath returns the path that leads from one znode to another.
func relativePath(from, to string) string {
	up := ""
	for ; from != "/" && !strings.HasPrefix(to+"/", from+"/"); from = path.Dir(from) {
		up += "../"
	}
	return path.Clean(up + "./" + strings.TrimPrefix(to, from))
}
