// SPDX-License-Identifier: Apache-2.0

package zkproto

import (
	"encoding/binary"
	"slices"

	"github.com/zk/zk"
)

// AppendInt appends v to b as a four-byte integer.
func AppendInt(b []byte, v int32) []byte { return binary.BigEndian.AppendUint32(b, uint32(v)) }

// AppendLong appends v to b as an eight-byte integer.
func AppendLong(b []byte, v int64) []byte { return binary.BigEndian.AppendUint64(b, uint64(v)) }

// AppendBool appends v to b as one byte.
func AppendBool(b []byte, v bool) []byte {
	if v {
		return append(b, 1)
	}
	return append(b, 0)
}

// AppendString appends s to b. It never encodes s as null, even if s is empty.
func AppendString(b []byte, s string) []byte {
	return append(AppendInt(b, int32(len(s))), s...)
}

// AppendBuffer appends the byte buffer p to b. It encodes a nil p as null,
// which the protocol distinguishes from an empty buffer (DM-24).
func AppendBuffer(b, p []byte) []byte {
	if p == nil {
		return AppendInt(b, -1)
	}
	return append(AppendInt(b, int32(len(p))), p...)
}

// AppendStrings appends a vector of strings to b.
func AppendStrings(b []byte, ss []string) []byte {
	size := 4 + StatSize // also reserve space for a Stat, which often follows the vector
	for _, s := range ss {
		size += 4 + len(s)
	}
	b = AppendInt(slices.Grow(b, size), int32(len(ss)))
	for _, s := range ss {
		b = AppendString(b, s)
	}
	return b
}

// AppendACL appends a vector of ACL entries to b.
func AppendACL(b []byte, acl []zk.ACL) []byte {
	b = AppendInt(b, int32(len(acl)))
	for _, a := range acl {
		b = AppendString(AppendString(AppendInt(b, int32(a.Perm)), a.Scheme), a.ID)
	}
	return b
}

// StatSize is the number of bytes that AppendStat appends.
const StatSize = 68

// AppendStat appends st to b in the format of the client protocol.
func AppendStat(b []byte, st zk.Stat) []byte {
	b = AppendLong(b, int64(st.Czxid))
	b = AppendLong(b, int64(st.Mzxid))
	b = AppendLong(b, st.Ctime.UnixMilli())
	b = AppendLong(b, st.Mtime.UnixMilli())
	b = AppendInt(b, st.Version)
	b = AppendInt(b, st.Cversion)
	b = AppendInt(b, st.Aversion)
	b = AppendLong(b, int64(st.EphemeralOwner))
	b = AppendInt(b, int32(st.DataLength))
	b = AppendInt(b, int32(st.NumChildren))
	return AppendLong(b, int64(st.Pzxid))
}
