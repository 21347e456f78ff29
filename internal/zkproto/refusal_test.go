// SPDX-License-Identifier: Apache-2.0

package zkproto

import (
	"testing"

	"github.com/zk/zk"
)

func TestRefusalIsFoundOnlyIfWhole(t *testing.T) {
	want := Refusal{zk.ErrNoSpace, "why"}
	whole := want.Append(nil)
	if got := FindRefusal(want.Append([]byte("results"))); got == nil || *got != want {
		t.Errorf("got %v, want %v", got, want)
	}
	for i := 1; i <= len(whole); i++ {
		if head, tail := FindRefusal(whole[:len(whole)-i]), FindRefusal(whole[i:]); head != nil || tail != nil {
			t.Errorf("without %d bytes: %v, %v; want nil for both", i, head, tail)
		}
	}
}
