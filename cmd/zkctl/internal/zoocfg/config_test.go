// SPDX-License-Identifier: Apache-2.0

package zoocfg

import (
	"path/filepath"
	"testing"
)

func TestMyID(t *testing.T) {
	for text, want := range map[string]string{
		"3": "3", "03 \r\n": "3", "\ufeff0\n\n": "0", "\xff\xfe3\x00\r\x00\n\x00": "3",
		"": "", "-1": "", "server.3": "", "replace this text": "",
	} {
		if got, err := ReadMyID(filepath.Dir(save(t, "myid", text))); got != want || (err == nil) != (want != "") {
			t.Errorf("%q: got %q, %v, want %q, or an error if that is empty", text, got, err, want)
		}
	}
}
