// SPDX-License-Identifier: Apache-2.0

package bytesize

import "testing"

func TestSizesAreUnderstoodOrRefused(t *testing.T) {
	for text, want := range map[string]Size{
		"0": 0, "-1": -1, "100000": 100_000, "0xfffff": 1<<20 - 1, "0x1b": 27, "7B": 7, "2GiB": 2 << 30, "2 gib": 2 << 30,
		"1.5MiB": 3 << 19, "0.1KiB": 102, "010kB": 10_000, "500MB": 5e8, "3TB": 3e12, "0GiB": 0,
	} {
		var got Size
		if err := got.Set(text); err != nil || got != want {
			t.Errorf("%q is %d, %v; want %d", text, got, err, want)
		}
	}
	for _, text := range []string{"", "GiB", "2G", "2Gi", "1.5", "1,5MiB", "-1GiB", "1e3kB", "0.5B", "8388608TiB", "9223372036854775808"} {
		var got Size
		if got.Set(text) == nil {
			t.Errorf("%q is taken for %d, want an error", text, got)
		}
	}
}
