// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"encoding/binary"
	"math"
	"strconv"
	"strings"

	"github.com/hashicorp/raft"
	"github.com/zk/zk/internal/codec"
)

// A segment is a file that is written whole before it is used, and whose length
// never changes:
//
//	seal    a head without a body, written anew after each flush
//	groups  one for each flush: a head and a body; the first one is the opening
//	rest    zeros, or what an earlier segment with another key has left in the file
//
// A head is the segment's key, which is 8 random bytes, a number, and the
// CRC-32C of both and the body. A group's number is the length of its body.
// Behind the last group stands a head with the number 0, written once that
// group was flushed. The seal's number says where the flushed groups end.
//
// So anything valid behind a group, another group or the head with the number
// 0, proves that the group was flushed. So does the seal, which is in another
// block than the log's end and outlives its loss. A damaged group without proof
// was being written during a crash. It was never acknowledged, so it is dropped.
// User data cannot pass for a proof, because users do not know the key.
//
// Proofs are not synced, and reach the disk with the next flush. So after a
// power loss the last group may have none. A seal may also lag far behind:
// earlier releases wrote it only when they closed the segment.
const (
	segmentSuffix = ".segment"

	keySize  = 8
	headSize = keySize + 4 + 4

	// sealFollowed is set in the seal of a segment that another one follows.
	sealFollowed = 1 << 31

	// What the format can hold.
	maxGroupSize = 1 << 30 // an offset must fit below sealFollowed
	maxSegment   = math.MaxInt64
	maxIndex     = math.MaxInt64
)

// A body begins with its type. A later version uses other numbers, for openings
// too.
const (
	bodyOpening  = 1 // the number and the length of the segment
	bodyEntries  = 2 // entries up to its end
	bodyDeletion = 3 // the first and the last index of a range that is deleted; 0 and maxIndex for all
)

func segmentName(n uint64) string { return strconv.FormatUint(n, 10) + segmentSuffix }

// segmentNumber returns the number in a segment's name, 0 if it is none.
func segmentNumber(name string) uint64 {
	n, err := strconv.ParseUint(strings.TrimSuffix(name, segmentSuffix), 10, 63)
	if err != nil || segmentName(n) != name {
		return 0
	}
	return n
}

// putHead writes the head of a body, which may be missing.
func putHead(b, key []byte, number uint32, body []byte) {
	copy(b, key)
	binary.BigEndian.PutUint32(b[keySize:], number)
	binary.BigEndian.PutUint32(b[keySize+4:], checksum(checksum(0, b[:keySize+4]), body))
}

// appendGroup appends a body with its head, or only a head.
func appendGroup(b, key, body []byte) []byte {
	var head [headSize]byte
	putHead(head[:], key, uint32(len(body)), body)
	return append(append(b, head[:]...), body...)
}

// isHead reports whether b begins with the head of body.
func isHead(b, key, body []byte) bool {
	var want [headSize]byte
	putHead(want[:], key, binary.BigEndian.Uint32(b[keySize:]), body)
	return string(b[:headSize]) == string(want[:])
}

// groupBody returns the body of the group that b begins with, nil if there is none.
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
