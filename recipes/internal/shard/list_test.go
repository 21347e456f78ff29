// SPDX-License-Identifier: Apache-2.0

package shard

import (
	"fmt"
	"testing"
)

// Of takes shortcuts, but must choose the shard with the highest mixed hash.
func TestKeyBelongsToTheHeaviestShard(t *testing.T) {
	for _, shards := range []int{0, 1, 2, 500} {
		var names []string
		for i := range shards {
			names = append(names, fmt.Sprintf("shard-%03d", i))
		}
		l := listOf(names)
		for i := range 200 {
			key, want, highest := fmt.Sprint("user-", i), "", uint64(0)
			for _, name := range names {
				if w := mix(weight(key, "") ^ weight("", name)); want == "" || w > highest {
					want, highest = name, w
				}
			}
			if got := l.Of(key); got != want {
				t.Fatalf("with %d shards, %s belongs to %q, want %q", shards, key, got, want)
			}
		}
	}
}

// If two hashes agree in their upper 31 bits, the last step of mix can reverse
// their order. The hashes below were found by inverting continueMix.
func TestLastStepOfMixDecidesBetweenCloseHashes(t *testing.T) {
	const lower, higher = 0x68c3221bfd0d46f1, 0x2d4f370e23211200
	if a, b := continueMix(lower), continueMix(higher); a <= b || finishMix(a) >= finishMix(b) {
		t.Fatalf("finishMix keeps the order of %x and %x, want it reversed", a, b)
	}
	if got := heaviest([]uint64{lower, higher, higher, lower}, 0); got != 1 {
		t.Errorf("got index %d, want 1", got)
	}
}
