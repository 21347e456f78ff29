// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"bytes"

	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/util/codec"
)

// floorStore keeps a floor's values.
type floorStore interface {
	encode(path string, value []byte) (request []byte) // safe for concurrent use
	apply(request []byte)
}

// floorMap is a Go map.
type floorMap map[string]*[]byte

func (floorMap) encode(path string, value []byte) []byte {
	return append(codec.AppendString(make([]byte, 0, 2+len(path)+len(value)), path), value...)
}

func (m floorMap) apply(request []byte) {
	r := codec.NewReader(request)
	path := r.Bytes()
	v := m[string(path)]
	if v == nil {
		v = new([]byte)
		m[string(path)] = v
	}
	*v = bytes.Clone(request[len(request)-r.Len():])
}

// floorTree is zk's tree, which checks a write as ZooKeeper does, and keeps
// stats and a digest. The first write to a path creates its znode.
type floorTree struct{ *state.State }

func (floorTree) encode(path string, value []byte) []byte {
	op := state.Op{Kind: state.Set, Path: path, Data: string(value), Version: state.AnyVersion}
	q := state.Request{Kind: state.ReqLocal, Ops: []state.Op{op}}
	return state.AppendRequest(make([]byte, 0, 32+len(path)+len(value)), &q)
}

func (t floorTree) apply(request []byte) {
	out := t.Apply(request, "", state.Stamp{})
	if out.Code == state.ErrNoNode {
		q, _ := state.ReadRequest(request)
		q.Ops[0].Kind = state.Create
		out = t.Apply(state.AppendRequest(nil, &q), "", state.Stamp{})
	}
	if out.Code != 0 {
		panic(out.Code)
	}
	t.Changes = t.Changes[:0]
}
