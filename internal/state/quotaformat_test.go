// SPDX-License-Identifier: Apache-2.0

package state

import "testing"

// While some members may not check the permission for quotas, none does, or
// their states would differ (DM-79, D35).
func TestQuotasNeedNoPermissionBeforeFormat2(t *testing.T) {
	for _, tc := range []struct {
		feature uint64
		want    Code
	}{{1, 0}, {2, ErrNoAuth}} {
		w := newWorldOf(tc.feature)
		w.must(t, w.open(Identity{SchemeDigest, "owner:h"}), OpCreate("/a", nil, Persistent).WithACL(CreatorACL()...))
		limit := OpCreate("/zookeeper/quota/a/zookeeper_limits", nil, Parents)
		if code := w.code(w.open(), limit); code != tc.want {
			t.Errorf("in format %d: %v", tc.feature, code)
		}
	}
}
