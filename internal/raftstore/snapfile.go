// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"github.com/hashicorp/raft"
	"github.com/zk/zk/internal/util/codec"
)

// A snapshot file is written sequentially, so the parts that are known only at
// the end come last:
//
//	data    what the state machine wrote
//	meta    the snapshot's index, term and configuration
//	tail    length of meta, CRC-32C of meta, CRC-32C of all before, "zksnap" and the format's version
//
// The snapshot's metadata (meta) has a checksum of its own, because it is often
// read without the data. A future version of the format must keep the tail at
// the end of the file, and must include its version number in the checksum of
// meta. This lets a release distinguish a snapshot in a newer format from a
// damaged one.
const (
	tailMagic = "zksnap\x00\x01"
	tailSize  = 4 + 4 + 4 + len(tailMagic)
)

// appendMeta appends the encoding of m to b. It omits the ID, which is the
// file's name, and the deprecated Peers field.
func appendMeta(b []byte, m *raft.SnapshotMeta) []byte {
	b = codec.AppendVarint(b, int64(m.Version))
	b = codec.AppendUvarint(b, m.Index)
	b = codec.AppendUvarint(b, m.Term)
	b = codec.AppendUvarint(b, m.ConfigurationIndex)
	b = codec.AppendBytes(b, raft.EncodeConfiguration(m.Configuration))
	return codec.AppendVarint(b, m.Size)
}

func readMeta(b []byte) (m raft.SnapshotMeta, err error) {
	r := codec.NewReader(b)
	m.Version = raft.SnapshotVersion(r.Varint())
	m.Index, m.Term, m.ConfigurationIndex = r.Uvarint(), r.Uvarint(), r.Uvarint()
	configuration := r.Bytes()
	m.Size = r.Varint()
	if err := r.Done(); err != nil {
		return m, err
	}
	// Protect is needed because raft panics if it cannot decode a
	// configuration.
	return m, Protect(func() error { m.Configuration = raft.DecodeConfiguration(configuration); return nil })
}

// appendTail appends the tail of a snapshot file to b. sum is the checksum of
// the snapshot's data, and meta is its encoded metadata.
func appendTail(b []byte, sum uint32, meta []byte) []byte {
	b = binary.BigEndian.AppendUint32(b, uint32(len(meta)))
	b = binary.BigEndian.AppendUint32(b, checksum(0, meta))
	sum = checksum(checksum(sum, meta), b[len(b)-8:])
	b = binary.BigEndian.AppendUint32(b, sum)
	return append(b, tailMagic...)
}

// readTail reads and verifies the tail and the metadata of a snapshot file, but
// not its data. Besides the metadata, it returns two values with which the
// caller can verify the data: the offset up to which the file is checksummed,
// and the expected checksum.
func readTail(r io.ReaderAt, size int64) (m raft.SnapshotMeta, covered int64, sum uint32, err error) {
	var tail [tailSize]byte
	at := size - int64(tailSize)
	if at < 0 {
		return m, 0, 0, errors.New("it is too short")
	}
	if _, err := r.ReadAt(tail[:], at); err != nil {
		return m, 0, 0, err
	}
	magic, version := string(tail[12:tailSize-1]), tail[tailSize-1:]
	if magic != tailMagic[:len(magic)] {
		return m, 0, 0, errors.New("it has no snapshot trailer")
	}
	n := int64(binary.BigEndian.Uint32(tail[:]))
	if n > at {
		return m, 0, 0, errors.New("its metadata is too long")
	}
	// The length n may be damaged, so verify the checksum before allocating a
	// buffer of that size.
	metaSum, err := checksumAt(r, at-n, n)
	if err != nil {
		return m, 0, 0, err
	}
	want := binary.BigEndian.Uint32(tail[4:])
	if string(version) != tailMagic[len(magic):] {
		if checksum(metaSum, version) == want {
			return m, 0, 0, &NewerError{"the file"}
		}
		return m, 0, 0, errors.New("it has no snapshot trailer")
	}
	if metaSum != want {
		return m, 0, 0, errors.New("checksum mismatch in its metadata")
	}
	meta := make([]byte, n)
	if _, err := r.ReadAt(meta, at-n); err != nil {
		return m, 0, 0, err
	}
	if m, err = readMeta(meta); err != nil {
		return m, 0, 0, fmt.Errorf("its metadata: %w", err)
	}
	if m.Size != at-n {
		return m, 0, 0, fmt.Errorf("it has %d bytes of data instead of %d", at-n, m.Size)
	}
	return m, at + 8, binary.BigEndian.Uint32(tail[8:]), nil
}

// readWhole verifies a whole snapshot file, including its data, and returns the
// metadata.
func readWhole(r io.ReaderAt, size int64) (raft.SnapshotMeta, error) {
	m, covered, want, err := readTail(r, size)
	if err != nil {
		return m, err
	}
	sum, err := checksumAt(r, 0, covered)
	if err == nil && sum != want {
		err = errors.New("checksum mismatch")
	}
	return m, err
}

// checksumAt returns the checksum of the n bytes of r that begin at offset at.
func checksumAt(r io.ReaderAt, at, n int64) (uint32, error) {
	sum := crc32.New(castagnoli)
	_, err := io.CopyN(sum, io.NewSectionReader(r, at, n), n)
	return sum.Sum32(), err
}
