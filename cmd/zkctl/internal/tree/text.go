// SPDX-License-Identifier: Apache-2.0

package tree

import (
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/internal/backup"
)

// FormatACL returns the entries as scheme:id:perms.
func FormatACL(acl []zk.ACL) []string { return backup.FormatACL(RecordACL(acl)) }

// RecordACL converts an ACL to the type that backup.Record uses.
func RecordACL(acl []zk.ACL) (list []backup.ACL) {
	for _, e := range acl {
		list = append(list, backup.ACL(e))
	}
	return list
}

// RequestACL is the inverse of RecordACL.
func RequestACL(acl []backup.ACL) (list []zk.ACL) {
	for _, e := range acl {
		list = append(list, zk.ACL(e))
	}
	return list
}

// ParseACL parses a comma-separated list of scheme:id:perms entries. The id
// part may itself contain colons.
func ParseACL(text string) ([]zk.ACL, error) {
	var acl []zk.ACL
	for entry := range strings.SplitSeq(text, ",") {
		e, err := backup.ParseACLEntry(entry)
		if err != nil {
			return nil, exit.AsUsage(err)
		}
		acl = append(acl, zk.ACL(e))
	}
	return acl, nil
}

// ParseTTL parses the value of the flag -t of zkctl create, which is a duration
// such as 90s or a number of milliseconds.
func ParseTTL(text string) (time.Duration, error) {
	d, err := backup.ParseTTL(text)
	if err != nil {
		return 0, exit.Usagef("-t %w", err)
	}
	return d, nil
}
