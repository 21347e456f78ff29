// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"github.com/hashicorp/raft"
)

// Every stored value and log entry ends with a trailer, which consists of the
// format's version (checksumVersion) and a CRC-32C of everything that raft
// relies on.
//
// Future versions of the format must keep the trailer with the version and the
// checksum, and must include their version number in the checksum. This lets a
// release distinguish data in a newer format from damaged data.
const (
	checksumVersion = 1
	trailerSize     = 1 + 4
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// checksum adds b to the running CRC-32C sum. Pass 0 to start a new checksum.
func checksum(sum uint32, b []byte) uint32 { return crc32.Update(sum, castagnoli, b) }

// entrySum returns the checksum of a log entry whose extensions, without the
// trailer, are ext. The lengths of the data and the extensions are included, so
// that the checksum changes if a byte moves from one field to the other.
func entrySum(version byte, l *raft.Log, ext []byte) uint32 {
	var h [34]byte
	h[0], h[1] = version, byte(l.Type)
	binary.BigEndian.PutUint64(h[2:], l.Index)
	binary.BigEndian.PutUint64(h[10:], l.Term)
	binary.BigEndian.PutUint64(h[18:], uint64(len(l.Data)))
	binary.BigEndian.PutUint64(h[26:], uint64(len(ext)))
	sum := checksum(0, h[:])
	sum = checksum(sum, l.Data)
	return checksum(sum, ext)
}

// checksumEntry returns l in the form in which it is stored, with the checksum
// trailer appended to its extensions. The trailer is put there because the
// extensions are short and cheap to copy. The data, which may be large, is
// shared with l.
//
// The AppendedAt field is dropped. Nothing may depend on it, and we store only
// what the checksum covers.
func checksumEntry(l *raft.Log) raft.Log {
	ext := make([]byte, len(l.Extensions), len(l.Extensions)+trailerSize)
	copy(ext, l.Extensions)
	ext = append(ext, checksumVersion)
	ext = binary.BigEndian.AppendUint32(ext, entrySum(checksumVersion, l, l.Extensions))
	return raft.Log{Index: l.Index, Term: l.Term, Type: l.Type, Data: l.Data, Extensions: ext}
}

// bareEntry returns l as it would look after being stored and read back, that
// is, without AppendedAt and with nil instead of empty slices.
func bareEntry(l *raft.Log) raft.Log {
	return raft.Log{Index: l.Index, Term: l.Term, Type: l.Type, Data: orNil(l.Data), Extensions: orNil(l.Extensions)}
}

// verifyEntry checks that the stored entry l is intact and has the given index,
// and returns the entry without its checksum trailer.
func verifyEntry(index uint64, l *raft.Log) (raft.Log, error) {
	n := len(l.Extensions) - trailerSize
	switch {
	case n < 0:
		return raft.Log{}, &CorruptError{index, "no checksum"}
	case l.Index != index:
		return raft.Log{}, &CorruptError{index, "another entry in its place"}
	}
	ext, version := l.Extensions[:n:n], l.Extensions[n]
	if entrySum(version, l, ext) != binary.BigEndian.Uint32(l.Extensions[n+1:]) {
		return raft.Log{}, &CorruptError{index, "checksum mismatch"}
	}
	if version != checksumVersion {
		return raft.Log{}, &NewerError{fmt.Sprintf("log entry %d", index)}
	}
	out := raft.Log{Index: l.Index, Term: l.Term, Type: l.Type, Data: orNil(l.Data), Extensions: orNil(ext)}
	return out, nil
}

func orNil(b []byte) []byte {
	if len(b) == 0 {
		return nil
	}
	return b
}

// valueSum returns the checksum of a value in the stable store. It also covers
// the key, so that a value is only valid under its own key.
func valueSum(version byte, key, val []byte) uint32 {
	var h [9]byte
	h[0] = version
	binary.BigEndian.PutUint64(h[1:], uint64(len(key)))
	sum := checksum(0, h[:])
	sum = checksum(sum, key)
	return checksum(sum, val)
}

func checksumValue(key, val []byte) []byte {
	b := make([]byte, len(val), len(val)+trailerSize)
	copy(b, val)
	b = append(b, checksumVersion)
	return binary.BigEndian.AppendUint32(b, valueSum(checksumVersion, key, val))
}

func verifyValue(key, b []byte) ([]byte, error) {
	n := len(b) - trailerSize
	if n < 0 || valueSum(b[n], key, b[:n]) != binary.BigEndian.Uint32(b[n+1:]) {
		return nil, &CorruptError{Reason: "checksum mismatch in the value of " + string(key)}
	}
	if b[n] != checksumVersion {
		return nil, &NewerError{"the value of " + string(key)}
	}
	return b[:n:n], nil
}
