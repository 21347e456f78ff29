// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/zk/zk"
)

// formatACL is the list as an argument would say it.
func formatACL(acl []zk.ACL) (list []string) {
	for _, e := range acl {
		list = append(list, fmt.Sprintf("%s:%s:%v", e.Scheme, e.ID, e.Perm))
	}
	return list
}

// parseACL reads scheme:id:perms,... The id may have colons in it.
func parseACL(text string) ([]zk.ACL, error) {
	var acl []zk.ACL
	for entry := range strings.SplitSeq(text, ",") {
		e, err := parseACLEntry(entry)
		if err != nil {
			return nil, err
		}
		acl = append(acl, e)
	}
	return acl, nil
}

func parseACLEntry(text string) (e zk.ACL, err error) {
	scheme, rest, _ := strings.Cut(text, ":")
	colon := strings.LastIndexByte(rest, ':')
	if colon < 0 {
		return e, usagef("ACL %q: it is scheme:id:perms", text)
	}
	e = zk.ACL{Scheme: scheme, ID: rest[:colon]}
	for _, letter := range rest[colon+1:] {
		p, ok := map[rune]zk.Perm{'c': zk.PermCreate, 'd': zk.PermDelete, 'r': zk.PermRead, 'w': zk.PermWrite, 'a': zk.PermAdmin}[letter]
		if !ok {
			return e, usagef("ACL %q: permissions are the letters c, d, r, w and a", text)
		}
		e.Perm |= p
	}
	return e, nil
}

// parseTTL reads a duration, or milliseconds, as ZooKeeper's own command line tool has them.
func parseTTL(text string) (time.Duration, error) {
	if ms, err := strconv.ParseInt(text, 10, 32); err == nil {
		return time.Duration(ms) * time.Millisecond, nil
	}
	d, err := time.ParseDuration(text)
	if err != nil {
		return 0, usagef("-t %s: it is a duration, such as 90s, or a number of milliseconds", text)
	}
	return d, nil
}
