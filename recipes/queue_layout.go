// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"time"

	"github.com/zk/zk"
)

// placement holds what determines a new entry's position in the queue.
type placement struct {
	prio int
	due  time.Time // zero: at once
	id   string    // escaped, as in a name; "": none
}

// queueLayout defines the names of a queue's entries, their order, and their
// data format.
type queueLayout interface {
	// dirs returns the directories of the entries of the queue at path, and of the claims.
	dirs(path string) (entries, claims string)

	// sideDir returns the path of a further directory of the queue at path.
	sideDir(path, name string) string

	// hasClaims reports whether the ensemble can choose the jobs. A limit, a
	// pause and order keys need that.
	hasClaims() bool

	// hasJobOptions reports whether a name can hold the ID, OrderKey and Priority
	// of EnqueueOptions.
	hasJobOptions() bool

	// hasDelays reports whether a name can hold a due time.
	hasDelays() bool

	// missing returns the create mode for a missing directory: zk.Parents to
	// create it with its first child, or 0 if it must be created beforehand as
	// a persistent znode.
	missing() zk.CreateMode

	// prefix returns the name of a new entry, without its sequence number. It
	// fails if the layout cannot express p.
	prefix(p placement, now time.Time) (string, error)

	// id escapes an id for use in a name.
	id(id string) string

	// parse reports false for a name that is not an entry. Consumers skip
	// those.
	parse(name string) (entry, bool)

	// first returns the first entry that is due now and free, and otherwise when
	// the next one is due.
	first(ctx context.Context, h entryDir, now time.Time, free func(entry) bool) (best entry, next int64, err error)

	// withID returns the entries that have an id.
	withID(ctx context.Context, h entryDir, id string) ([]entry, error)

	// placeDeadLetter returns the placement of a dead letter. Its name gets a
	// mark, which is id or else due.
	placeDeadLetter(id string, due time.Time) placement

	// deadLetterMark returns that mark, or "" if e is no dead letter.
	deadLetterMark(e entry) string

	// withMark returns the dead letters that have a mark.
	withMark(ctx context.Context, h entryDir, mark string) ([]entry, error)

	// pack encodes items as an entry's data, and unpack decodes it.
	pack(items ...[]byte) []byte
	unpack(data string) ([]string, error)
}
