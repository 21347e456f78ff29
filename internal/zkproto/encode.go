// SPDX-License-Identifier: Apache-2.0

package zkproto

import (
	"encoding/binary"
	"slices"

	"github.com/zk/zk"
)

// AppendInt writes four bytes.
func AppendInt(b []byte, v int32) []byte { return binary.BigEndian.AppendUint32(b, uint32(v)) }

// AppendLong writes eight bytes.
func AppendLong(b []byte, v int64) []byte { return binary.BigEndian.AppendUint64(b, uint64(v)) }

// AppendBool writes one byte.
func AppendBool(b []byte, v bool) []byte {
	if v {
		return append(b, 1)
	}
	return append(b, 0)
}

// AppendString writes a string that is not null.
func AppendString(b []byte, s string) []byte {
	return append(AppendInt(b, int32(len(s))), s...)
}

// AppendBuffer writes nil as null, which is not the same as empty (DM-24).
func AppendBuffer(b, p []byte) []byte {
	if p == nil {
		return AppendInt(b, -1)
	}
	return append(AppendInt(b, int32(len(p))), p...)
}

// AppendStrings writes a vector of strings.
func AppendStrings(b []byte, ss []string) []byte {
	size := 4 + StatSize // which often follows
	for _, s := range ss {
		size += 4 + len(s)
	}
	b = AppendInt(slices.Grow(b, size), int32(len(ss)))
	for _, s := range ss {
		b = AppendString(b, s)
	}
	return b
}

// AppendACL writes a vector of ACL entries.
func AppendACL(b []byte, acl []zk.ACL) []byte {
	b = AppendInt(b, int32(len(acl)))
	for _, a := range acl {
		b = AppendString(AppendString(AppendInt(b, int32(a.Perm)), a.Scheme), a.ID)
	}
	return b
}

// StatSize is how many bytes AppendStat writes.
const StatSize = 68

// AppendStat writes a Stat as the protocol has it.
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
