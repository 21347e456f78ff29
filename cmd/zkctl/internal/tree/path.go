// SPDX-License-Identifier: Apache-2.0

package tree

import (
	"crypto/rand"
	"errors"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/zkpath"
)

// ValidPath is zk.ValidPath with the highest limits that any server has.
// Client.CheckPath applies the limits of one server.
func ValidPath(path string) error {
	if why := zkpath.Bad(path); why != "" {
		return &zk.Error{Op: "path", Path: path, Code: zk.ErrBadArguments, Err: errors.New(why)}
	}
	return nil
}

// UUID returns a random UUID, in the form that Curator puts into names.
func UUID() string {
	var b [16]byte
	rand.Read(b[:])
	return layout.UUID(b)
}
