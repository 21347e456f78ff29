// SPDX-License-Identifier: Apache-2.0

package zkproto

import (
	"slices"

	"github.com/zk/zk"
)

// uncountedMark begins zk's addition to the answer of a multiRead (DM-30). It
// follows the last result, where ZooKeeper's clients do not look.
const uncountedMark = 0x7a6b20636f756e74 // "zk count"

// AppendUncounted appends the Uncounted of each result, unless all are 0.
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

// Uncounted reads into results what AppendUncounted has appended, if anything.
func (d *Decoder) Uncounted(results []zk.ReadResult) {
	if len(d.rest) < 8 || d.Long() != uncountedMark {
		return
	}
	for i := range results {
		results[i].Uncounted = d.Long()
	}
}
