// SPDX-License-Identifier: Apache-2.0

package tree

import (
	"crypto/rand"
	"errors"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/util/zkpath"
)

// ValidPath is like zk.ValidPath, but applies only the most generous limits
// that any server has. Use [Client.CheckPath] to apply the limits of a
// particular server.
func ValidPath(path string) error {
	if why := zkpath.Bad(path); why != "" {
		return &zk.Error{Op: "path", Path: path, Code: zk.ErrBadArguments, Err: errors.New(why)}
	}
	return nil
}

// UUID returns a random UUID, in the form that Curator uses in znode names.
func UUID() string {
	var b [16]byte
	rand.Read(b[:])
	return layout.UUID(b)
}
