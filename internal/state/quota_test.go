// SPDX-License-Identifier: Apache-2.0

package state

import (
	"testing"
)

// While some members may not check the permission for quotas, none does, or
// their states would differ (DM-79, D35).
func TestQuotasNeedNoPermissionBeforeFormat2(t *testing.T) {
	for _, tc := range []struct {
		format uint64
		want   Code
	}{{1, 0}, {2, ErrNoAuth}} {
		w := newWorldOf(tc.format)
		w.must(t, w.open(Identity{SchemeDigest, "owner:h"}), OpCreate("/a", nil, Persistent).WithACL(CreatorACL()...))
		limit := OpCreate("/zookeeper/quota/a/zookeeper_limits", nil, Parents)
		if code := w.code(w.open(), limit); code != tc.want {
			t.Errorf("in format %d: %v, want %v", tc.format, code, tc.want)
		}
	}
}

// A soft quota refuses nothing. A write that exceeds it is reported. One that
// only reaches it, keeps the usage or lowers it is not.
func TestSoftQuotaReportsOnlyExcess(t *testing.T) {
	w := newWorld()
	id := w.open()
	w.must(t, id, OpCreate("/a", nil, Persistent))
	w.must(t, id, OpCreate("/zookeeper/quota/a/zookeeper_limits", []byte("count=3,bytes=5"), Parents))
	w.must(t, id, OpCreate("/zookeeper/quota/a/zookeeper_stats", nil, Persistent))
	for i, c := range []struct {
		op   Op
		over bool
	}{
		{OpCreate("/a/b", []byte("12345"), Persistent), false}, {OpCreate("/a/c", nil, Persistent), false}, // the maximum
		{OpCreate("/a/d", nil, Persistent), true}, {OpSet("/a/d", nil, AnyVersion), false}, {OpDelete("/a/d", AnyVersion), false},
		{OpSet("/a/b", []byte("123456"), AnyVersion), true}, {OpSet("/a/b", []byte("12345"), AnyVersion), false}, {OpCreate("/b", nil, Persistent), false},
	} {
		w.OverSoft = ""
		w.must(t, id, c.op)
		if (w.OverSoft == "/a") != c.over || w.OverSoft != "" && w.OverSoft != "/a" {
			t.Errorf("%d: over %q, want over /a: %t", i, w.OverSoft, c.over)
		}
	}
}
