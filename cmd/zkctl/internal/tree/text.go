// SPDX-License-Identifier: Apache-2.0

package tree

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
)

// FormatACL returns the entries as scheme:id:perms, which ParseACLEntry reads.
func FormatACL(acl []zk.ACL) (list []string) {
	for _, e := range acl {
		list = append(list, fmt.Sprintf("%s:%s:%v", e.Scheme, e.ID, e.Perm))
	}
	return list
}

// ParseACL reads scheme:id:perms,... The id may have colons in it.
func ParseACL(text string) ([]zk.ACL, error) {
	var acl []zk.ACL
	for entry := range strings.SplitSeq(text, ",") {
		e, err := ParseACLEntry(entry)
		if err != nil {
			return nil, err
		}
		acl = append(acl, e)
	}
	return acl, nil
}

// ParseACLEntry reads one scheme:id:perms.
func ParseACLEntry(text string) (e zk.ACL, err error) {
	scheme, rest, _ := strings.Cut(text, ":")
	colon := strings.LastIndexByte(rest, ':')
	if colon < 0 {
		return e, exit.Usagef("ACL %q: it is scheme:id:perms", text)
	}
	e = zk.ACL{Scheme: scheme, ID: rest[:colon]}
	for _, letter := range rest[colon+1:] {
		p, ok := map[rune]zk.Perm{
			'c': zk.PermCreate, 'd': zk.PermDelete, 'r': zk.PermRead, 'w': zk.PermWrite, 'a': zk.PermAdmin,
		}[letter]
		if !ok {
			return e, exit.Usagef("ACL %q: permissions are the letters c, d, r, w and a", text)
		}
		e.Perm |= p
	}
	return e, nil
}

// ParseTTL reads a duration, or milliseconds, as ZooKeeper's own command line
// tool has them.
func ParseTTL(text string) (time.Duration, error) {
	if ms, err := strconv.ParseInt(text, 10, 32); err == nil {
		return time.Duration(ms) * time.Millisecond, nil
	}
	d, err := time.ParseDuration(text)
	if err != nil {
		return 0, exit.Usagef("-t %s: it is a duration, such as 90s, or a number of milliseconds", text)
	}
	return d, nil
}
