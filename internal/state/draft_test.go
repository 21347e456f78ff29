// SPDX-License-Identifier: Apache-2.0

package state

import "testing"

func TestTransactionSeesTheParentsThatItHasMade(t *testing.T) {
	w := newWorld()
	s := w.open()
	out := w.must(t, s, OpCreate("/a/b/c", nil, Parents), OpCheckChildren("/a", Equal, 1), OpCheck("/a/b", 0),
		OpCreate("/a/b/n-", nil, Sequential), OpCreate("/a/e", nil, Ephemeral))
	if got := out.Steps[3].Path; got != "/a/b/n-0000000001" {
		t.Errorf("the second child is %s, want %q", got, "/a/b/n-0000000001")
	}
	if out := w.txn(s, OpCreate("/x/y", nil, Parents), OpDelete("/x", AnyVersion)); out.Code != ErrNotEmpty {
		t.Errorf("deleting a parent: %v, want ErrNotEmpty", out.Code)
	}
}

// Changing either znode of a quota needs ADMIN (DM-79).
func TestBothZnodesOfAQuotaNeedAdmin(t *testing.T) {
	w := newWorld()
	s := w.open()
	w.must(t, s, OpCreate("/theirs", nil, Persistent).WithACL(ReadACL()...), OpCreate(QuotaPath+"/theirs", nil, Persistent))
	for name, want := range map[string]Code{LimitsName: ErrNoAuth, statsName: ErrNoAuth, "other": 0} {
		if code := w.code(s, OpCreate(QuotaPath+"/theirs/"+name, nil, Persistent)); code != want {
			t.Errorf("%s: got %v, want %v", name, code, want)
		}
	}
}
