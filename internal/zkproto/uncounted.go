// SPDX-License-Identifier: Apache-2.0

package zkproto

import (
	"slices"

	"github.com/zk/zk"
)

// uncountedMark identifies the start of extra data that a zk server may add to
// the reply to a multiRead. This extension to the protocol carries
// zk.ReadResult.Uncounted, the number of child creations that the 32-bit
// Stat.Cversion has lost by overflowing (DM-30). The extension follows the last
// result, where ZooKeeper's clients ignore it.
const uncountedMark = 0x7a6b20636f756e74 // "zk count"

// AppendUncounted appends uncountedMark to b, followed by the Uncounted field
// of each result. It appends nothing if all of these fields are 0.
func AppendUncounted(b []byte, results []zk.ReadResult) []byte {
	if !slices.ContainsFunc(results, func(r zk.ReadResult) bool { return r.Uncounted != 0 }) {
		return b
	}
	b = AppendLong(b, uncountedMark)
	for i := range results {
		b = AppendLong(b, results[i].Uncounted)
	}
	return b
}

// Uncounted decodes the values that AppendUncounted has appended to a reply,
// and stores them in the Uncounted fields of results. If the reply has no such
// values, it leaves results unchanged.
func (d *Decoder) Uncounted(results []zk.ReadResult) {
	if len(d.rest) < 8 || d.Long() != uncountedMark {
		return
	}
	for i := range results {
		results[i].Uncounted = d.Long()
	}
}
