// SPDX-License-Identifier: Apache-2.0

package state

import (
	"bytes"
	"errors"
	"testing"

	"github.com/zk/zk/internal/util/codec"
)

func TestCommandsOfAnotherKindOrVersion(t *testing.T) {
	for i := range 2 {
		batch, epoch := AppendBatch(nil, sampleBatch()), AppendEpoch(nil, sampleEpoch())
		batch[i], epoch[i] = 9, 9
		if _, err := ReadBatch(batch); !errors.Is(err, ErrFormat) {
			t.Errorf("a batch with another byte %d: %v, want ErrFormat", i, err)
		}
		if _, err := ReadEpoch(epoch); !errors.Is(err, ErrFormat) {
			t.Errorf("an epoch with another byte %d: %v, want ErrFormat", i, err)
		}
	}
	for joined, valid := range map[int64]bool{-1: false, 0: false, 1: true} {
		if f, err := ReadBatch(codec.AppendVarint(AppendBatch(nil, sampleBatch()), joined)); (err == nil) != valid {
			t.Errorf("a batch of stay %d: %v, want valid: %t", f.Joined, err, valid)
		}
	}
}

func TestCreateModeBeyondItsType(t *testing.T) {
	create := appendOp(nil, &Op{Kind: Create, Path: "/a"})
	const at = len("k1/a") // the mode follows the kind and the path
	for mode, valid := range map[uint64]bool{0xffff: true, 0x10000: false} {
		r := codec.NewReader(append(codec.AppendUvarint(bytes.Clone(create[:at]), mode), create[at+1:]...))
		if readOp(&r, new(Op), borrow) != valid {
			t.Errorf("mode %#x is read as valid: %t, want %t", mode, !valid, valid)
		}
	}
}

// A batch may have as many requests as its writer ever packs.
func TestFullBatchIsDecoded(t *testing.T) {
	b := codec.AppendString([]byte{commandBatch, commandVersion}, "m1")
	b = codec.AppendUvarint(append(b, 1, 1, 0), MaxBatchRequests)
	if f, err := ReadBatch(append(b, make([]byte, MaxBatchRequests)...)); err != nil || len(f.Requests) != MaxBatchRequests {
		t.Errorf("%d requests, %v; want %d", len(f.Requests), err, MaxBatchRequests)
	}
}
