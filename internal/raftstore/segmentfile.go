// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"encoding/binary"
	"math"
	"strconv"
	"strings"

	"github.com/hashicorp/raft"
	"github.com/zk/zk/internal/util/codec"
)

// The log is stored in segment files. Each file is written at its full length
// before it is used, and that length never changes. A segment has this layout:
//
//	seal    a head without a body, which is rewritten after each flush
//	groups  one per flush, each a head and a body; the first is the opening
//	rest    zeros, or leftovers from an earlier segment that used this file
//
// A head has three fields: the segment's key, a number, and a CRC-32C. The CRC
// covers the key, the number, and the body that follows the head. The key is 8
// random bytes, and is different for each segment, so data that an earlier
// segment has left in the file is never valid.
//
// The meaning of the number in a head depends on where the head is. At the
// start of a group, the number is the length of the group's body. In the seal,
// at the start of the file, it is the offset at which the flushed groups end. A
// head with the number 0 is called an end mark, and is written after a group
// once that group has been flushed.
//
// The first group of a segment, called the opening, records the segment's
// number and length.
//
// When the log is opened and a group is damaged, the cause may be either
// corruption or a write that a crash interrupted. It is corruption if the file
// proves that the group was flushed. There are two kinds of proof:
//
//   - A valid group or end mark follows the damaged group.
//   - The seal says that the group was flushed. The seal is in a different disk
//     block than the end of the log, so it survives the loss of that block.
//
// User data in the log cannot be mistaken for a valid group or end mark,
// because users do not know the segment's random key.
//
// A damaged group for which there is no proof that it was flushed is taken to
// be a write that a crash interrupted. Such a write was never acknowledged, so
// the group is dropped.
//
// The end mark and the seal are not synced when they are written, and reach the
// disk with the next flush. After a power loss, the last group may therefore
// have no proof that it was flushed. A seal may also be far out of date,
// because earlier releases wrote it only when they closed the segment.
const (
	segmentSuffix = ".segment"

	keySize  = 8
	headSize = keySize + 4 + 4

	// sealFollowed is a bit that is set in a segment's seal, alongside the
	// offset, if the log continues in the next segment. It makes it possible to
	// detect that the next segment's file has been lost.
	sealFollowed = 1 << 31

	// These are the limits of the file format.
	maxGroupSize = 1 << 30 // offsets must be less than the sealFollowed bit
	maxSegment   = math.MaxInt64
	maxIndex     = math.MaxInt64
)

// The first byte of a group's body is one of these types, which says what the
// rest of the body contains. This release recognizes a log in a newer format by
// an unknown type. A future version of the format must therefore use different
// type numbers, including a different number for bodyOpening.
const (
	bodyOpening  = 1 // the segment's number and its length
	bodyEntries  = 2 // log entries, up to the end of the body
	bodyDeletion = 3 // the first and last index of a deleted range; 0 and maxIndex mean the whole log
)

func segmentName(n uint64) string { return strconv.FormatUint(n, 10) + segmentSuffix }

// segmentNumber returns the number in the name of a segment file, or 0 if name
// is not the name of a segment.
func segmentNumber(name string) uint64 {
	n, err := strconv.ParseUint(strings.TrimSuffix(name, segmentSuffix), 10, 63)
	if err != nil || segmentName(n) != name {
		return 0
	}
	return n
}

// putHead writes a head to the beginning of b. A head consists of the segment's
// key, the given number and a checksum. The checksum covers the key, the number
// and the given body. A seal and an end mark have no body, so pass nil for
// them.
func putHead(b, key []byte, number uint32, body []byte) {
	copy(b, key)
	binary.BigEndian.PutUint32(b[keySize:], number)
	binary.BigEndian.PutUint32(b[keySize+4:], checksum(checksum(0, b[:keySize+4]), body))
}

// appendGroup appends a head and body to b. If body is empty, it appends only a
// head with the number 0.
func appendGroup(b, key, body []byte) []byte {
	var head [headSize]byte
	putHead(head[:], key, uint32(len(body)), body)
	return append(append(b, head[:]...), body...)
}

// isHead reports whether b begins with a valid head for the given key and body.
func isHead(b, key, body []byte) bool {
	var want [headSize]byte
	putHead(want[:], key, binary.BigEndian.Uint32(b[keySize:]), body)
	return string(b[:headSize]) == string(want[:])
}

// groupBody returns the body of the group at the beginning of b, or nil if b
// does not begin with a valid group.
func groupBody(b, key []byte) []byte {
	if len(b) < headSize {
		return nil
	}
	size := uint64(binary.BigEndian.Uint32(b[keySize:]))
	b, rest := b[:headSize], b[headSize:]
	if size == 0 || size > uint64(len(rest)) || !isHead(b, key, rest[:size]) {
		return nil
	}
	return rest[:size]
}

func appendOpening(b []byte, segment uint64, size int) []byte {
	return codec.AppendUvarint(codec.AppendUvarint(append(b, bodyOpening), segment), uint64(size))
}

func appendDeletion(b []byte, from, to uint64) []byte {
	return codec.AppendUvarint(codec.AppendUvarint(append(b, bodyDeletion), from), to)
}

func appendEntry(b []byte, l *raft.Log) []byte {
	b = codec.AppendUvarint(b, l.Index)
	b = codec.AppendUvarint(b, l.Term)
	b = append(b, byte(l.Type))
	b = codec.AppendBytes(b, l.Data)
	return codec.AppendBytes(b, l.Extensions)
}

func readEntry(r *codec.Reader) raft.Log {
	return raft.Log{
		Index:      r.Uvarint(),
		Term:       r.Uvarint(),
		Type:       raft.LogType(r.Byte()),
		Data:       r.Bytes(),
		Extensions: r.Bytes(),
	}
}
