// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"strings"
	"testing"

	"github.com/zk/zk/cmd/zkctl/internal/monitor"
)

func TestTopTakesNoElectionForWrites(t *testing.T) {
	for zxid, want := range map[string]string{"0x1014": "10", "0x10001000": "-"} {
		var out strings.Builder
		err := (&printer{out: &out}).printRates(
			[]monitor.Status{{Server: "s", Mode: "leader", Zxid: zxid}}, []monitor.Status{{Zxid: "0x1000"}}, 2)
		if err != nil || strings.Fields(out.String())[3] != want {
			t.Errorf("%s, %v; want %s writes a second", &out, err, want)
		}
	}
}
