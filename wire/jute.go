// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"encoding/binary"
	"errors"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/jute"
)

// Jute is the protocol's encoding: big-endian integers, and strings, buffers
// and vectors behind a 32-bit length of which -1 means null (section 2 of
// docs/spec/wire-protocol.md). This file writes it, and package jute reads it.

var errMalformed = errors.New("wire: malformed record")

func appendInt(b []byte, v int32) []byte  { return binary.BigEndian.AppendUint32(b, uint32(v)) }
func appendLong(b []byte, v int64) []byte { return binary.BigEndian.AppendUint64(b, uint64(v)) }

func appendBool(b []byte, v bool) []byte {
	if v {
		return append(b, 1)
	}
	return append(b, 0)
}

func appendString(b []byte, s string) []byte {
	return append(appendInt(b, int32(len(s))), s...)
}

// appendBuffer writes nil as null, which is not the same as empty (DM-24).
func appendBuffer(b, p []byte) []byte {
	if p == nil {
		return appendInt(b, -1)
	}
	return append(appendInt(b, int32(len(p))), p...)
}

func appendStrings(b []byte, ss []string) []byte {
	b = appendInt(b, int32(len(ss)))
	for _, s := range ss {
		b = appendString(b, s)
	}
	return b
}

func appendACL(b []byte, acl []zk.ACL) []byte {
	b = appendInt(b, int32(len(acl)))
	for _, a := range acl {
		b = appendString(appendString(appendInt(b, int32(a.Perm)), a.Scheme), a.ID)
	}
	return b
}

const statSize = 68

func appendStat(b []byte, st zk.Stat) []byte {
	b = appendLong(b, int64(st.Czxid))
	b = appendLong(b, int64(st.Mzxid))
	b = appendLong(b, st.Ctime.UnixMilli())
	b = appendLong(b, st.Mtime.UnixMilli())
	b = appendInt(b, st.Version)
	b = appendInt(b, st.Cversion)
	b = appendInt(b, st.Aversion)
	b = appendLong(b, int64(st.EphemeralOwner))
	b = appendInt(b, int32(st.DataLength))
	b = appendInt(b, int32(st.NumChildren))
	return appendLong(b, int64(st.Pzxid))
}

// newDecoder reads a frame.
func newDecoder(frame []byte) *jute.Decoder { return jute.NewDecoder(frame, errMalformed) }
