// SPDX-License-Identifier: Apache-2.0

package zkproto

import (
	"bytes"

	"github.com/zk/zk"
)

// Refusal carries the exact reason why a request failed. It is an extension of
// zk, which a server adds to a reply if the reply's error code does not say
// exactly what went wrong (WP-29).
//
// A Refusal is placed at the end of the frame, where ZooKeeper's clients ignore
// it. It is decoded backwards from the end, so that it can be found without
// parsing the rest of the reply.
type Refusal struct {
	Code   zk.Code
	Reason string // may be empty
}

const refusalMark = "zk refusal"

// Append appends the encoded message to b.
func (r *Refusal) Append(b []byte) []byte {
	b = AppendInt(append(b, r.Reason...), int32(len(r.Reason)))
	return append(AppendInt(b, int32(r.Code)), refusalMark...)
}

// FindRefusal returns the Refusal at the end of a reply, or nil if there is
// none.
func FindRefusal(answer []byte) *Refusal {
	b, ok := bytes.CutSuffix(answer, []byte(refusalMark))
	end := len(b) - 8
	if !ok || end < 0 {
		return nil
	}
	d := NewFrameDecoder(b[end:])
	size, code := int(d.Int()), zk.Code(d.Int())
	if size < 0 || size > end || code >= 0 {
		return nil
	}
	return &Refusal{code, string(b[end-size : end])}
}
