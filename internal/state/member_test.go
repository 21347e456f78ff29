// SPDX-License-Identifier: Apache-2.0

package state

import (
	"strings"
	"testing"
)

func TestClientAddressesAreValidated(t *testing.T) {
	long := strings.Repeat("h", 254)
	for addr, valid := range map[string]bool{
		"": true, "h:1": true, "h:65535": true, "h:9": true, "[::1]:2181": true, "!~:1": true, long + ":1": true,
		"h": false, "1": false, ":1": false, "h:": false, "h:0": false, "h:65536": false, "h:a": false, long + ":10": false,
		"h h:1": false, "h;h:1": false, "h=h:1": false, "h\x7f:1": false,
	} {
		w := newWorld()
		w.Configure([]Server{{"m1", true}, {"m2", false}})
		out, _ := w.do(Request{Kind: ReqClients, Addr: addr})
		shown := strings.Contains(w.Find(ConfigPath).Data(), "participant;"+addr+"\n")
		if (out.Code == 0) != valid || shown != (valid && addr != "") {
			t.Errorf("%q: %v, and the config znode shows it: %t", addr, out.Code, shown)
		}
	}
}
