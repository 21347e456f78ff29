// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/zkpath"
)

// ACL is an entry of an access control list. It converts to zk.ACL.
type ACL = state.ACL

// Record is a znode in a backup or an export.
type Record struct {
	Path     string
	Data     []byte // nil is null, which is not the same as empty
	KeepData bool   // the file gives no data, so existing data stays
	ACL      []ACL  // if nil, an existing ACL stays

	// These apply when the znode is created. Servers do not report them.
	Container bool
	TTL       time.Duration

	// Creates counts the children that were ever created, and so is the number
	// of the next sequential one. It is 0 if the file does not say.
	Creates int64

	// Past is known only from ZooKeeper's files, and only WriteSnapshot keeps it.
	Past *Past
}

// Past has the zxids, times and versions of a znode.
type Past = state.Past

// maxCounter is the highest zxid or count of children that a file may set. It leaves
// a million years of writes.
const maxCounter = 1 << 62

// maxGuess is the highest number that a name alone passes off as a sequence
// number. Dates and Unix times of ten digits are all higher.
const maxGuess = 1_000_000

// NextSequences returns, by parent, the number that follows the highest
// sequence number among the records' names.
//
// A name such as build-20261224093000 only looks sequential. The server has
// given out no number beyond the parent's Creates, which tells the two apart.
// If that is unknown, numbers up to maxGuess count, and doubtful lists the
// paths that have a higher one. The name of a queue's job leaves no doubt. That
// matters for backups of earlier releases, whose Creates is modulo 2^31.
func NextSequences(list []*Record) (next map[string]int64, doubtful []string) {
	creates := map[string]int64{}
	for _, r := range list {
		if r.Creates > 0 {
			creates[r.Path] = r.Creates
		}
	}
	next = map[string]int64{}
	for _, r := range list {
		// The prefix may end in digits too, so only the last ten count.
		n, ok := zkpath.Sequence(r.Path[max(len(r.Path)-10, 0):])
		parent := zkpath.Parent(r.Path)
		job, isJob := layout.ParseEntry(zkpath.Base(r.Path))
		switch {
		case !ok:
		case isJob && job.Seq < state.MaxAdvance:
			next[parent] = max(next[parent], job.Seq+1)
		case creates[parent] > state.ElevenDigits: // the name does not tell where its number begins
			next[parent] = max(next[parent], creates[parent])
		case n < cmp.Or(creates[parent], maxGuess):
			next[parent] = max(next[parent], n+1)
		case creates[parent] == 0:
			doubtful = append(doubtful, r.Path)
		}
	}
	return next, doubtful
}

// FormatACL returns the entries as scheme:id:perms, which ParseACLEntry reads.
func FormatACL(acl []ACL) (list []string) {
	for _, e := range acl {
		list = append(list, e.Scheme+":"+e.ID+":"+e.Perm.String())
	}
	return list
}

var permsByLetter = map[rune]state.Perm{
	'c': state.PermCreate, 'd': state.PermDelete, 'r': state.PermRead, 'w': state.PermWrite, 'a': state.PermAdmin,
}

// ParseACLEntry reads one scheme:id:perms. The id may have colons in it.
func ParseACLEntry(text string) (e ACL, err error) {
	scheme, rest, _ := strings.Cut(text, ":")
	colon := strings.LastIndexByte(rest, ':')
	if colon < 0 {
		return e, fmt.Errorf("ACL %q: expected scheme:id:perms", text)
	}
	e = ACL{Scheme: scheme, ID: rest[:colon]}
	for _, letter := range rest[colon+1:] {
		p, ok := permsByLetter[letter]
		if !ok {
			return e, fmt.Errorf("ACL %q: permissions are the letters c, d, r, w and a", text)
		}
		e.Perm |= p
	}
	return e, nil
}

// IsStandardACL reports whether every server accepts the ACL from every
// session. Apache ZooKeeper may know more schemes, through plugins.
func IsStandardACL(acl []ACL) bool { return acceptsACL(acl, state.Usual) }

func acceptsACL(acl []ACL, bounds state.Bounds) bool {
	most, mostBytes := bounds.ACL()
	_, code := state.FixACL(acl, nil, state.NewestFormat)
	count, size := state.MeasureACL(acl, nil)
	return code == 0 && count <= most && size <= mostBytes
}

// ParseTTL reads a duration, or milliseconds, as ZooKeeper's own command line
// tool has them.
func ParseTTL(text string) (time.Duration, error) {
	if ms, err := strconv.ParseInt(text, 10, 32); err == nil {
		return time.Duration(ms) * time.Millisecond, nil
	}
	d, err := time.ParseDuration(text)
	if err != nil {
		return 0, fmt.Errorf("%s: expected a duration, such as 90s, or a number of milliseconds", text)
	}
	return d, nil
}
