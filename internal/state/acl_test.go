// SPDX-License-Identifier: Apache-2.0

package state

import (
	"fmt"
	"testing"
)

// DM-103: an entry that an ACL repeats through the auth scheme stays, as in
// ZooKeeper. It is dropped as long as some members may drop it.
func TestRepeatedACLEntriesStay(t *testing.T) {
	u := ACL{PermRead, SchemeDigest, "u:h"}
	list := []ACL{u, {PermRead, SchemeAuth, ""}, u, {PermRead, SchemeAuth, "x"}, {PermWrite, SchemeAuth, ""}, {PermRead, SchemeAuth, ""}}
	w := ACL{PermWrite, SchemeDigest, "u:h"}
	for format, want := range map[uint64][]ACL{2: {u, w}, 3: {u, u, u, w}} {
		got, code := FixACL(list, []Identity{{SchemeDigest, "u:h"}}, format)
		if code != 0 || fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("format %d: %v, %v; want %v", format, got, code, want)
		}
	}
}
