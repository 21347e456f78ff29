// SPDX-License-Identifier: Apache-2.0

package zkproto

import (
	"bytes"

	"github.com/zk/zk"
)

// Refusal is zk's addition to an answer whose code does not say exactly why the
// request has failed (WP-29). It ends the frame, where ZooKeeper's clients do
// not look. It is read from the end, so that what precedes it does not matter.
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

// FindRefusal returns the Refusal at the end of an answer, or nil.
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
