// SPDX-License-Identifier: Apache-2.0

package surrogate

import "testing"

func TestOnlyUnpairedSurrogatesAreFound(t *testing.T) {
	for value, want := range map[string]string{
		`"\u00fc\n"`: "", `"\ud83d\ude00"`: "", `"\\ud83d"`: "",
		`"\ud83d"`: `\ud83d`, `"\\\uD83D!"`: `\uD83D`, `"\ude00\ud83d"`: `\ude00`,
		`["\ud83d\ude00","\ud83d\u0041"]`: `\ud83d`,
	} {
		if got := FindLone([]byte(value)); got != want {
			t.Errorf("%s: got %q, want %q", value, got, want)
		}
	}
}
