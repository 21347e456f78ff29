// SPDX-License-Identifier: Apache-2.0

package layout

import (
	"fmt"
	"strings"

	"github.com/zk/zk/internal/zkpath"
)

// Entry is what the name of a job's entry, or of its claim, says. The name is
//
//	entry-PRIO-[@DUE-][=ID=-]SEQ
//
// kazoo's LockingQueue writes only PRIO and SEQ. In byte order, the entries of a
// priority form three runs: plain ones, those with only an id, and delayed ones.
type Entry struct {
	Priority int    // three digits; lower ones go first
	Due      int64  // in ms of the ensemble's time, 13 digits; 0: at once
	ID       string // escaped; see SplitID
	Seq      int64
}

// ParseEntry reports false for a name that is not an entry's.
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

// cutNumber cuts a number of so many digits and a hyphen off s.
func cutNumber(s string, digits int) (n int64, rest string, ok bool) {
	if len(s) <= digits || s[digits] != '-' || !AllDigits(s[:digits]) {
		return 0, s, false
	}
	for i := range digits {
		n = 10*n + int64(s[i]-'0')
	}
	return n, s[digits+1:], true
}

// AllDigits reports whether s is a number and nothing else.
func AllDigits(s string) bool {
	for i := range len(s) {
		if s[i] < '0' || s[i] > '9' {
			return false
		}
	}
	return s != ""
}

// JoinID returns the Entry.ID of a job that has an order key, an id of its own,
// or both. They must be escaped, so that neither has a comma.
func JoinID(key, id string) string { return key + "," + id }

// SplitID reverses JoinID. Both results are empty if joined has no comma.
func SplitID(joined string) (key, id string) {
	if key, id, ok := strings.Cut(joined, ","); ok {
		return key, id
	}
	return "", ""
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

// BeforePlain sorts just before all entries of a priority.
func BeforePlain(priority int) string { return withPriority(priority, "") }

// BeforeIDs sorts just before the entries of a priority that have an id and no
// delay.
func BeforeIDs(priority int) string { return withPriority(priority, "=") }

// BeforeID is BeforeIDs for one id.
func BeforeID(priority int, id string) string { return withPriority(priority, "="+id+"=-") }

// BeforeDelayed sorts just before the delayed entries of a priority.
func BeforeDelayed(priority int) string { return withPriority(priority, "@") }

// AfterPriority sorts just after all entries of a priority.
func AfterPriority(priority int) string { return fmt.Sprintf("%s%03d.", EntryPrefix, priority) }
