// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"slices"
	"strings"
	"testing"
)

// BenchmarkDecodeRequest measures what the server spends on a frame before the
// member sees it.
func BenchmarkDecodeRequest(b *testing.B) {
	value := strings.Repeat("v", 128)
	for _, q := range []struct {
		name string
		op   opcode
		body []byte
	}{
		{"get", opGetData, pathWatch("/app/config", true)},
		{"create", opCreate, createBody("/app/jobs/job-", value, flagSequential)},
		{"multi", opMulti, multiOf(100, opSetData, func(int) []byte { return setBody("/app/config", value, -1) })},
		{"watches", opSetWatches, watchesBody(0, slices.Repeat([]string{"/app/config"}, 100), nil, nil)},
	} {
		frame := append(requestHeader{1, q.op}.append(nil), q.body...)
		b.Run(q.name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if r := decodeRequest(frame); r.code != 0 {
					b.Fatal(r.code)
				}
			}
		})
	}
}
