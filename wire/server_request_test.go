// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"slices"
	"strings"
	"testing"

	"github.com/zk/zk/internal/zkproto"
)

// BenchmarkDecodeRequest measures what the server spends on a frame before the
// member sees it.
func BenchmarkDecodeRequest(b *testing.B) {
	value := strings.Repeat("v", 128)
	for _, q := range []struct {
		name string
		op   zkproto.Opcode
		body []byte
	}{
		{"get", zkproto.OpGetData, pathWatch("/app/config", true)},
		{"create", zkproto.OpCreate, createBody("/app/jobs/job-", value, zkproto.FlagSequential)},
		{"multi", zkproto.OpMulti,
			multiOf(100, zkproto.OpSetData, func(int) []byte { return setBody("/app/config", value, -1) })},
		{"watches", zkproto.OpSetWatches, watchesBody(0, slices.Repeat([]string{"/app/config"}, 100), nil, nil)},
	} {
		frame := append(zkproto.RequestHeader{Xid: 1, Op: q.op}.Append(nil), q.body...)
		b.Run(q.name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if r := decodeRequest(frame); r.code != 0 {
					b.Fatalf("got %v, want success", r.code)
				}
			}
		})
	}
}
