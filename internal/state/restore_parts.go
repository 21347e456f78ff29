// SPDX-License-Identifier: Apache-2.0

package state

import "io"

// IntoParts encodes the state as a snapshot, and returns the snapshot cut into
// parts for a restore. The state must not be used afterwards: IntoParts frees
// each znode as soon as it has encoded it, so that the whole tree and the whole
// snapshot are never in memory together.
func (s *State) IntoParts() ([][]byte, error) {
	var parts partWriter
	err := s.writeAndFree(&parts)
	return parts, err
}

func (s *State) writeAndFree(w io.Writer) error {
	f := s.Freeze()
	list := make([]*Content, 0, s.nodes.count)
	walk := NewWalker(f.View, "/")
	for _, c := walk.Next(); c != nil; _, c = walk.Next() {
		list = append(list, c)
	}
	*s.tree = tree{} // drop the indexes, which would keep the znodes alive
	_, err := f.write(w, func(read func()) { read() }, func() *Content {
		if len(list) == 0 {
			return nil
		}
		c := list[0]
		list[0], list = nil, list[1:]
		return c
	})
	return err
}

// partWriter is an io.Writer that collects its input in parts of RestorePart
// bytes.
type partWriter [][]byte

func (w *partWriter) Write(p []byte) (int, error) {
	for rest := p; len(rest) > 0; {
		if len(*w) == 0 || len((*w)[len(*w)-1]) == RestorePart {
			*w = append(*w, make([]byte, 0, RestorePart))
		}
		last := &(*w)[len(*w)-1]
		n := min(len(rest), RestorePart-len(*last))
		*last, rest = append(*last, rest[:n]...), rest[n:]
	}
	return len(p), nil
}
