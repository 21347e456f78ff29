// SPDX-License-Identifier: Apache-2.0

package layout

import (
	"fmt"
	"strings"

	"github.com/zk/zk/internal/util/zkpath"
)

// Entry holds the fields that are encoded in the name of a job's znode, which
// is called the job's entry. The job's claim znode has the same name. The name
// has the form
//
//	entry-PRIO-[@DUE-][=ID=-]SEQ
//
// where SEQ is the sequence number. kazoo's LockingQueue writes only PRIO and
// SEQ.
//
// When names are sorted bytewise, the entries of each priority form three
// groups: first the plain entries, then the entries with an ID but no due time,
// and last the delayed entries.
type Entry struct {
	Priority int    // three digits; jobs with lower values are delivered first
	Due      int64  // 13 digits, in milliseconds of the ensemble's time; 0 means no delay
	ID       string // escaped; see SplitID
	Seq      int64
}

// ParseEntry parses the name of a job's entry or claim. It reports false if
// name does not have that form.
func ParseEntry(name string) (e Entry, ok bool) {
	rest, ok := strings.CutPrefix(name, EntryPrefix)
	if !ok {
		return Entry{}, false
	}
	priority, rest, ok := cutNumber(rest, 3)
	if !ok {
		return Entry{}, false
	}
	e.Priority = int(priority)
	if due, delayed := strings.CutPrefix(rest, "@"); delayed {
		if e.Due, rest, ok = cutNumber(due, 13); !ok || e.Due == 0 {
			return Entry{}, false
		}
	}
	if strings.HasPrefix(rest, "=") {
		i := strings.LastIndexByte(rest, '-')
		if i < 3 || rest[i-1] != '=' {
			return Entry{}, false
		}
		e.ID, rest = rest[1:i-1], rest[i+1:]
	}
	if e.Seq, ok = zkpath.Sequence(rest); !ok || !AllDigits(rest) {
		return Entry{}, false
	}
	return e, true
}

// cutNumber parses a number with exactly the given count of digits, followed by
// a hyphen, at the start of s. It returns the number and what follows the
// hyphen.
func cutNumber(s string, digits int) (n int64, rest string, ok bool) {
	if len(s) <= digits || s[digits] != '-' || !AllDigits(s[:digits]) {
		return 0, s, false
	}
	for i := range digits {
		n = 10*n + int64(s[i]-'0')
	}
	return n, s[digits+1:], true
}

// AllDigits reports whether s consists of one or more decimal digits.
func AllDigits(s string) bool {
	for i := range len(s) {
		if s[i] < '0' || s[i] > '9' {
			return false
		}
	}
	return s != ""
}

// JoinID returns the Entry.ID for a job that has an order key, a job ID, or
// both. The caller must have escaped key and id with Escape, so that neither
// contains a comma.
func JoinID(key, id string) string { return key + "," + id }

// SplitID splits an Entry.ID into the order key and the job ID that were passed
// to JoinID. Both results are empty if joined contains no comma.
func SplitID(joined string) (key, id string) {
	if key, id, ok := strings.Cut(joined, ","); ok {
		return key, id
	}
	return "", ""
}

// EscapeField escapes an ID, an order key or a tenant for use in an entry's
// name. Unlike Escape, it also escapes "=", which marks the end of Entry.ID.
func EscapeField(s string) string { return strings.ReplaceAll(Escape(s), "=", "%3D") }

// tenantMark precedes the tenant in an Entry.ID, which is KEY;TENANT,ID for a
// job and MARK;TENANT for a dead letter. An escaped string never contains this
// character.
const tenantMark = ";"

// WithoutTenant returns key without the tenant that WithTenant has appended.
func WithoutTenant(key string) string {
	key, _, _ = strings.Cut(key, tenantMark)
	return key
}

// WithTenant appends an escaped tenant, if there is one, to an order key or to
// the mark of a dead letter.
func WithTenant(key, tenant string) string {
	if tenant == "" {
		return key
	}
	return key + tenantMark + tenant
}

// TenantOf returns the escaped tenant in an Entry.ID, or "".
func TenantOf(joined string) string {
	key, _, _ := strings.Cut(joined, ",")
	_, tenant, _ := strings.Cut(key, tenantMark)
	return tenant
}

// Prefix returns the entry's name without its sequence number.
func (e Entry) Prefix() string {
	mark := ""
	if e.Due != 0 {
		mark = fmt.Sprintf("@%013d-", e.Due)
	}
	if e.ID != "" {
		mark += "=" + e.ID + "=-"
	}
	return withPriority(e.Priority, mark)
}

func withPriority(priority int, rest string) string {
	return fmt.Sprintf("%s%03d-%s", EntryPrefix, priority, rest)
}

// BeforePlain returns a name that sorts just before all entries of the given
// priority, of which the plain entries come first.
func BeforePlain(priority int) string { return withPriority(priority, "") }

// BeforeIDs returns a name that sorts just before the entries of the given
// priority that have an ID and no delay.
func BeforeIDs(priority int) string { return withPriority(priority, "=") }

// BeforeID returns a name that sorts just before the entries that have the
// given priority and ID, and no delay.
func BeforeID(priority int, id string) string { return withPriority(priority, "="+id+"=-") }

// BeforeDelayed returns a name that sorts just before the delayed entries of
// the given priority.
func BeforeDelayed(priority int) string { return withPriority(priority, "@") }

// AfterPriority returns a name that sorts just after all entries of the given
// priority.
func AfterPriority(priority int) string { return fmt.Sprintf("%s%03d.", EntryPrefix, priority) }
