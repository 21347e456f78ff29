// SPDX-License-Identifier: Apache-2.0

package state

import (
	"cmp"
	"crypto/sha1"
	"encoding/base64"
	"net/netip"
	"slices"
	"strings"
)

// Perm is a set of permissions on one znode. Children do not inherit it.
type Perm uint32

// The five permissions and their union.
const (
	PermRead Perm = 1 << iota
	PermWrite
	PermCreate
	PermDelete
	PermAdmin
	PermAll = PermRead | PermWrite | PermCreate | PermDelete | PermAdmin
)

// String prints the letters in ZooKeeper's order, c d r w a.
func (p Perm) String() string {
	var b strings.Builder
	for _, l := range [...]struct {
		bit    Perm
		letter byte
	}{{PermCreate, 'c'}, {PermDelete, 'd'}, {PermRead, 'r'}, {PermWrite, 'w'}, {PermAdmin, 'a'}} {
		if p&l.bit != 0 {
			b.WriteByte(l.letter)
		}
	}
	return b.String()
}

// ACL is one entry of a znode's access control list.
type ACL struct {
	Perm   Perm
	Scheme string // world, auth, digest, ip, x509 or sasl
	ID     string
}

// Identity is who a session is, in one scheme. A session may have several.
type Identity struct {
	Scheme string
	ID     string
}

// authenticated reports whether the identity is one that auth stands for (DM-104).
func (id Identity) authenticated() bool {
	return id.Scheme == SchemeDigest || id.Scheme == SchemeX509 || id.Scheme == SchemeSASL
}

// The schemes an ACL may name. auth is replaced by the session's own identities when it is stored.
const (
	SchemeWorld  = "world"
	SchemeAuth   = "auth"
	SchemeDigest = "digest"
	SchemeIP     = "ip"
	SchemeX509   = "x509"
	SchemeSASL   = "sasl"
	SchemeSuper  = "super"
)

// OpenACL returns the default list, which allows all clients everything.
func OpenACL() []ACL { return []ACL{{PermAll, SchemeWorld, "anyone"}} }

// DigestID returns the identity for "user:password" as ZooKeeper computes it (DM-106).
func DigestID(userPassword string) string {
	user, _, _ := strings.Cut(userPassword, ":")
	sum := sha1.Sum([]byte(userPassword))
	return user + ":" + base64.StdEncoding.EncodeToString(sum[:])
}

// IsDigestID reports whether s may come from DigestID, so that a password would match it.
func IsDigestID(s string) bool {
	_, hash, _ := strings.Cut(s, ":")
	sum, err := base64.StdEncoding.Strict().DecodeString(hash)
	return err == nil && len(sum) == sha1.Size && len(hash) == 28
}

// AccessList is a stored list. Equal lists are shared through tree.shareACL; nil is the open ACL.
type AccessList struct {
	entries []ACL
	key     string // the list's bytes
	sum     uint32 // of key
	refs    int
	sorted  []ACL     // one entry for each scheme and id, in order: a long list costs little more than a short one
	ranges  []ipRange // the same for the scheme ip, by length and address
	alone   extras    // shared by the znodes whose only extra is this ACL
}

type ipRange struct {
	of   netip.Prefix
	perm Perm
}

// newACLList indexes a list for Allows.
func newACLList(entries []ACL) *AccessList {
	l := &AccessList{entries: entries, sorted: entries}
	for _, a := range entries {
		if a.Scheme == SchemeIP {
			if r, ok := parseIPRange(a.ID); ok {
				l.ranges = append(l.ranges, ipRange{r.Masked(), a.Perm})
			}
		}
	}
	if len(entries) > 1 {
		l.sorted = append([]ACL{}, entries...)
		slices.SortFunc(l.sorted, func(a, b ACL) int { return compareGrantee(a, Identity{b.Scheme, b.ID}) })
		l.sorted = mergePerms(l.sorted, func(a *ACL) (Identity, *Perm) { return Identity{a.Scheme, a.ID}, &a.Perm })
		slices.SortFunc(l.ranges, func(a, b ipRange) int { return compareRange(a, b.of) })
		l.ranges = mergePerms(l.ranges, func(r *ipRange) (netip.Prefix, *Perm) { return r.of, &r.perm })
	}
	return l
}

// mergePerms turns neighbours with the same key into one entry with all their
// permissions.
func mergePerms[E any, K comparable](list []E, parts func(*E) (K, *Perm)) []E {
	out := list[:min(len(list), 1)]
	for i := 1; i < len(list); i++ {
		last, sum := parts(&out[len(out)-1])
		if key, perm := parts(&list[i]); key == last {
			*sum |= *perm
		} else {
			out = append(out, list[i])
		}
	}
	return out
}

func compareRange(r ipRange, p netip.Prefix) int {
	return cmp.Or(cmp.Compare(r.of.Bits(), p.Bits()), r.of.Addr().Compare(p.Addr()))
}

// memory estimates the bytes of a stored list. It has each entry twice, and
// each text once more in its key.
func (l *AccessList) memory() int64 { return int64(208 + 80*len(l.entries) + 2*len(l.key)) }

func compareGrantee(a ACL, id Identity) int {
	return cmp.Or(cmp.Compare(a.Scheme, id.Scheme), cmp.Compare(a.ID, id.ID))
}

// Entries returns the list as it was given.
func (l *AccessList) Entries() []ACL {
	if l == nil {
		return OpenACL()
	}
	return l.entries
}

// sameList reports whether two lists, which may be of different trees, have the same entries.
func sameList(a, b *AccessList) bool { return a == b || a != nil && b != nil && a.key == b.key }

// Allows decides whether any of ids has any of the wanted permissions (DM-101).
func (l *AccessList) Allows(want Perm, ids []Identity) bool {
	if l == nil || len(l.entries) == 0 || l.grants(want, Identity{SchemeWorld, "anyone"}) {
		return true
	}
	for _, id := range ids {
		if id.Scheme == SchemeSuper || l.grants(want, id) {
			return true
		}
	}
	return false
}

func (l *AccessList) grants(want Perm, id Identity) bool {
	if id.Scheme == SchemeIP {
		addr, err := netip.ParseAddr(id.ID)
		return err == nil && l.grantsAddress(want, addr.Unmap().WithZone(""))
	}
	i, found := slices.BinarySearchFunc(l.sorted, id, compareGrantee)
	return found && l.sorted[i].Perm&want != 0
}

// grantsAddress makes one search for each length that a range has.
func (l *AccessList) grantsAddress(want Perm, addr netip.Addr) bool {
	for rest := l.ranges; len(rest) > 0; {
		bits := rest[0].of.Bits()
		own, err := addr.Prefix(bits)
		if err != nil { // the rest are longer than the address
			return false
		}
		if i, found := slices.BinarySearchFunc(rest, own, compareRange); found && rest[i].perm&want != 0 {
			return true
		}
		longer, _ := slices.BinarySearchFunc(rest, bits+1, func(r ipRange, bits int) int { return r.of.Bits() - bits })
		rest = rest[longer:]
	}
	return false
}

func parseIPRange(s string) (netip.Prefix, bool) {
	if strings.Contains(s, ":") && strings.Contains(s, ".") { // no IPv4 within IPv6 (DM-108)
		return netip.Prefix{}, false
	}
	if !strings.Contains(s, "/") {
		a, err := netip.ParseAddr(s)
		if err != nil || a.Zone() != "" || a.Is4In6() {
			return netip.Prefix{}, false
		}
		return netip.PrefixFrom(a, a.BitLen()), true
	}
	p, err := netip.ParsePrefix(s)
	if err != nil || p.Addr().Is4In6() {
		return netip.Prefix{}, false
	}
	return p, true
}

// The usual limits on one list, after auth is expanded. A snapshot has the list
// once for each of its znodes.
const (
	MaxACL      = 1024
	MaxACLBytes = 64 << 10 // of the schemes and ids
)

// MeasureACL returns how many entries a list has as it is stored for a session
// with these identities, and how many bytes their schemes and ids have. It does
// not look for duplicates.
func MeasureACL(list []ACL, ids []Identity) (count, size int) {
	if !slices.ContainsFunc(list, func(a ACL) bool { return a.Scheme == SchemeAuth }) {
		ids = nil // skip the loop below, since there may be thousands of identities
	}
	selves, selvesSize := 0, 0
	for _, id := range ids {
		if id.authenticated() {
			selves++
			selvesSize += len(id.Scheme) + len(id.ID)
		}
	}
	for _, a := range list {
		if a.Scheme == SchemeAuth {
			count += max(selves, 1) // an auth entry without identities is refused later
			size += selvesSize
		} else {
			count++
			size += len(a.Scheme) + len(a.ID)
		}
	}
	return count, size
}

// FixACL normalizes a list as create and setACL do before they store it
// (DM-103). It drops duplicates, expands auth to the session's authenticated
// identities, and rejects anything unknown. Before FormatSuccessors it also
// drops the duplicates that the expansion makes.
func FixACL(list []ACL, ids []Identity, format uint64) ([]ACL, Code) {
	if len(list) == 0 {
		return nil, ErrInvalidACL
	}
	if format >= FormatSuccessors {
		list = distinct(list)
	}
	out := make([]ACL, 0, len(list))
	for _, a := range list {
		switch a.Scheme {
		case SchemeWorld:
			if a.ID != "anyone" {
				return nil, ErrInvalidACL
			}
			out = append(out, a)
		case SchemeAuth:
			found := false
			for _, id := range ids {
				if id.authenticated() {
					out = append(out, ACL{a.Perm, id.Scheme, id.ID})
					found = true
				}
			}
			if !found {
				return nil, ErrInvalidACL
			}
		case SchemeDigest:
			// Java's split drops trailing empty parts, so "u:" counts as one part (DM-106).
			_, hash, _ := strings.Cut(strings.TrimRight(a.ID, ":"), ":")
			if hash == "" || strings.Contains(hash, ":") {
				return nil, ErrInvalidACL
			}
			out = append(out, a)
		case SchemeIP:
			if _, ok := parseIPRange(a.ID); !ok {
				return nil, ErrInvalidACL
			}
			out = append(out, a)
		case SchemeX509, SchemeSASL:
			if a.ID == "" {
				return nil, ErrInvalidACL
			}
			out = append(out, a)
		default:
			return nil, ErrInvalidACL
		}
	}
	if format < FormatSuccessors {
		out = distinct(out)
	}
	return out, 0
}

// distinct drops entries that are there already. Logs of older releases have lists of any length.
func distinct(list []ACL) []ACL {
	out := make([]ACL, 0, len(list))
	seen := make(map[ACL]bool, len(list))
	for _, a := range list {
		if !seen[a] {
			seen[a] = true
			out = append(out, a)
		}
	}
	return out
}

// maskDigests hides the hashes of digest identities from readers without PermAdmin (DM-50).
func maskDigests(list []ACL) []ACL {
	out := make([]ACL, len(list))
	for i, a := range list {
		if a.Scheme == SchemeDigest {
			user, _, _ := strings.Cut(a.ID, ":")
			a.ID = user + ":x"
		}
		out[i] = a
	}
	return out
}
