// SPDX-License-Identifier: Apache-2.0

package queue

import (
	"context"
	"time"

	"github.com/zk/zk"
)

// IsEntryName reports whether name is that of an entry in any layout.
func IsEntryName(name string) bool {
	for _, n := range [...]naming{kazooNames{}, curatorNames{}, curatorNames{delays: true}} {
		if _, ok := n.parse(name); ok {
			return true
		}
	}
	return false
}

// placement holds the properties of a new job that are encoded in its entry's
// name, and that determine its position in the queue.
type placement struct {
	prio int
	due  time.Time // zero means no delay
	id   string    // escaped, as in a name; "" means no ID
}

// naming hides the differences between kazoo's and Curator's ways of
// storing a queue. It defines how entries (the znodes that store jobs) are
// named and ordered, and the format of their data.
type naming interface {
	// dirs returns the directory of entries and the directory of claims for the
	// queue at path.
	dirs(path string) (entries, claims string)

	// sideDir returns the path of an auxiliary directory of the queue at path,
	// such as the directory of deduplication keys.
	sideDir(path, name string) string

	// hasClaims reports whether the ensemble can choose jobs for consumers in
	// this layout (see zk.OpClaim). Concurrency limits, pausing and order keys
	// all depend on that.
	hasClaims() bool

	// hasJobOptions reports whether an entry's name can hold the ID, OrderKey
	// and Priority of EnqueueOptions.
	hasJobOptions() bool

	// hasDelays reports whether an entry's name can hold a due time.
	hasDelays() bool

	// missing returns the create mode to add when an entry or a claim is
	// created, in case its directory does not exist. The result is zk.Parents
	// if the layout allows the directory to be created together with its first
	// child. It is 0 if the directory must be created beforehand as a
	// persistent znode.
	missing() zk.CreateMode

	// prefix returns the name of a new entry, without its sequence number. It
	// fails if the layout cannot express p.
	prefix(p placement, now time.Time) (string, error)

	// id escapes an ID for use in an entry's name.
	id(id string) string

	// parse parses the name of an entry. It returns false if the name is not
	// that of an entry, and consumers skip such znodes.
	parse(name string) (entry, bool)

	// first returns the first entry, in delivery order, that is due and for
	// which free returns true. If there is no such entry, best has an empty
	// name, and next is the time in Unix milliseconds when the next delayed
	// entry becomes due, or 0.
	first(ctx context.Context, h entryDir, now time.Time, free func(entry) bool) (best entry, next int64, err error)

	// withID returns the entries that have the given escaped ID.
	withID(ctx context.Context, h entryDir, id string) ([]entry, error)

	// placeDeadLetter returns the placement for a new dead letter. A dead
	// letter's name contains a mark that links it to the znode with its error.
	// The mark is the given ID or, in a layout that does not support IDs, the
	// given due time.
	placeDeadLetter(id string, due time.Time) placement

	// deadLetterMark returns the mark that placeDeadLetter put in e's name, or
	// "" if e is not a dead letter.
	deadLetterMark(e entry) string

	// withMark returns the dead letters whose names contain the given mark.
	withMark(ctx context.Context, h entryDir, mark string) ([]entry, error)

	// pack encodes items as an entry's data, and unpack decodes it.
	pack(items ...[]byte) []byte
	unpack(data string) ([]string, error)
}
