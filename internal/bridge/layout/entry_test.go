// SPDX-License-Identifier: Apache-2.0

package layout

import (
	"slices"
	"strings"
	"testing"
)

// Members choose jobs by these results, so no row may ever change.
func TestEntryNamesArePinned(t *testing.T) {
	for name, want := range map[string]Entry{
		"entry-100-0000000007":                       {Priority: 100, Seq: 7},
		"entry-000-0000000000":                       {},
		"entry-999-12345678901":                      {Priority: 999, Seq: 12345678901},
		"entry-100-010000000007":                     {Priority: 100, Seq: 7},
		"entry-100-@1700000000000-0000000007":        {Priority: 100, Due: 1700000000000, Seq: 7},
		"entry-100-=a=-0000000007":                   {Priority: 100, ID: "a", Seq: 7},
		"entry-100-=a-b=-c=-0000000007":              {Priority: 100, ID: "a-b=-c", Seq: 7},
		"entry-100-=,=-0000000007":                   {Priority: 100, ID: ",", Seq: 7},
		"entry-005-@0000000000001-=k,id=-0000000007": {Priority: 5, Due: 1, ID: "k,id", Seq: 7},
	} {
		if got, ok := ParseEntry(name); !ok || got != want {
			t.Errorf("ParseEntry(%q) = %+v, %v, want %+v", name, got, ok, want)
		}
		if got, want := want.Prefix(), strings.TrimRight(name, "0123456789"); got != want {
			t.Errorf("the prefix of %s is %q, want %q", name, got, want)
		}
	}
	for _, name := range []string{
		"", "entry-", "entry-100", "entry-100-", "100-0000000007", "Entry-100-0000000007", "queue-0000000007",
		"entry-10-0000000007", "entry-1000-0000000007", "entry-+10-0000000007", "entry--10-0000000007",
		"entry-100-000000007", "entry-100-x0000000007", "entry-100-0000000007x", "entry-100-99999999999999999999",
		"entry-100-@0000000000000-0000000007", "entry-100-@170000000000-0000000007", "entry-100-@1700000000000-",
		"entry-100-==-0000000007", "entry-100-=a-0000000007", "entry-100-=a=0000000007", "entry-100-=a=-",
		"entry-100-=a=-@1700000000000-0000000007", "entry-100-٠١٢٣٤٥٦٧٨٩",
	} {
		if got, ok := ParseEntry(name); ok {
			t.Errorf("ParseEntry(%q) = %+v, want no entry", name, got)
		}
	}
	for joined, want := range map[string][2]string{
		"": {}, "a": {}, ",": {}, "k,": {"k", ""}, ",id": {"", "id"}, "k,id": {"k", "id"}, "k,i,d": {"k", "i,d"},
	} {
		if key, id := SplitID(joined); [2]string{key, id} != want {
			t.Errorf("SplitID(%q) = %q, %q, want %q", joined, key, id, want)
		}
	}
	got := []string{QueueEntries, QueueClaims, QueueWaiters, QueueLimit, WaiterPrefix}
	if want := []string{"entries", "taken", "waiting", "claim-limit", "w-"}; !slices.Equal(got, want) {
		t.Errorf("the state knows the names %q, want %q", got, want)
	}
}

func TestBoundsSortAroundTheirEntries(t *testing.T) {
	const seq = "0000000000"
	got := []string{
		BeforePlain(7), Entry{Priority: 7}.Prefix() + seq,
		BeforeIDs(7), BeforeID(7, "a"), Entry{Priority: 7, ID: "a"}.Prefix() + seq,
		BeforeDelayed(7), Entry{Priority: 7, Due: 1, ID: "a"}.Prefix() + seq,
		AfterPriority(7), BeforePlain(8),
	}
	if want := slices.Sorted(slices.Values(got)); !slices.Equal(got, want) {
		t.Errorf("the names %q sort as %q, want the same order", got, want)
	}
}
