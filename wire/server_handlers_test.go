// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"encoding/binary"
	"io"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/zkproto"
)

// The server neither copies a value nor outgrows its buffer. The cheapest read
// counts, because a sync.Pool may drop a buffer at any time.
func TestReadOfALargeValueAllocatesLittle(t *testing.T) {
	const size, most = 16 << 10, 4 << 10
	r := open(t, serve(t, &Server{Member: member(t, zk.Config{})}))
	r.want(0, zkproto.OpCreate, createBody("/a", string(make([]byte, size)), 0))
	request := append(zkproto.RequestHeader{Xid: r.nextXid(), Op: zkproto.OpGetData}.Append(nil), pathWatch("/a", false)...)
	reply := make([]byte, 4+zkproto.ReplyHeaderSize+4+size+zkproto.StatSize)
	cheapest := uint64(size)
	for range 50 {
		cheapest = min(cheapest, allocated(func() {
			r.send(request)
			_, err := io.ReadFull(r.nc, reply)
			must(t, err)
		}))
		if got := int(binary.BigEndian.Uint32(reply)); got != len(reply)-4 {
			t.Fatalf("the reply has %d bytes, want %d", got, len(reply)-4)
		}
	}
	if cheapest > most {
		t.Errorf("each read has allocated at least %d bytes, want at most %d", cheapest, most)
	}
}
