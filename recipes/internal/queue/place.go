// SPDX-License-Identifier: Apache-2.0

package queue

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/cas"
	"github.com/zk/zk/recipes/internal/contend"
	"github.com/zk/zk/recipes/internal/fault"
)

// This file implements places. If all racing consumers tried to claim the first
// free entry, only one of them would succeed in each commit. In Curator's layouts,
// a consumer in a crowd therefore takes a place, which is a sequential ephemeral
// znode among the claims, and the n-th place stands for the n-th free entry. The
// write that claims the entry also deletes the place, so all other places keep
// their entries, and all consumers can claim in the same commit.
//
// Taking a place costs a write. A worker loop that has needed one therefore takes
// its next place in the write that acknowledges its job, where it costs nothing.
//
// A consumer never waits while it has a place. If no entry is left for the place,
// the consumer deletes it. The place of a consumer that has crashed soon becomes the
// first, and holds back the first free entry until its session expires.
//
// Places are only advice, and the guards of the write decide who gets an entry.
// Consumers that ignore places, such as Curator's, only cause lost races.

func isPlace(name string) bool { return strings.HasPrefix(name, layout.PlacePrefix) }

// A claimList is a listing of the directory of claims. The zero value says that
// there are no places, and nothing about the claims.
type claimList struct {
	listed         bool
	places, claims []string // sorted
}

func (l claimList) has(e entry) bool {
	_, found := slices.BinarySearch(l.claims, e.name)
	return found
}

// listClaims reads the claims and the places at the same moment.
func (q store) listClaims(ctx context.Context, s *zk.Session) (claimList, error) {
	names, _, err := s.Children(ctx, q.claims())
	if err != nil && !fault.NoNode(err) {
		return claimList{}, err
	}
	first, _ := slices.BinarySearch(names, layout.PlacePrefix)
	end := first
	for end < len(names) && isPlace(names[end]) {
		end++
	}
	return claimList{listed: true, places: names[first:end], claims: names[end:]}, nil // Curator's entries sort last
}

// listForScan is like listClaims, but returns the zero claimList if the layout has
// no places or an ACL forbids the listing. If the scan has a skipCache, there are
// too many claims to list them without need, so it first checks for a place.
func (q store) listForScan(ctx context.Context, s *zk.Session, cached bool) (l claimList, err error) {
	if q.names.hasClaims() {
		return l, nil
	}
	var first string
	if cached {
		for first, err = range s.ChildrenSeq(ctx, q.claims(), layout.PlacePrefix) {
			break
		}
	}
	if !cached || isPlace(first) {
		l, err = q.listClaims(ctx, s)
	}
	if fault.NoAuth(err) || fault.NoNode(err) {
		err = nil
	}
	return l, err
}

// takePlace creates a place for a consumer of the given kind.
func (q store) takePlace(ctx context.Context, s *zk.Session, kind consumerKind) (*contend.Contender, error) {
	var steps []zk.Op
	claimless := kind == forTake || kind == forTryTake
	if claimless {
		// These calls work without any permission to change the claims. A place
		// that they could create but not delete would hold back a job forever.
		steps = cas.CountDeliveryOps(q.claims())
	}
	steps = append(steps, q.placeOp(s))
	place, err := contend.Create(ctx, s, steps...)
	if !fault.NoNode(err) {
		return place, err
	}
	creator := s
	if claimless {
		// These calls must not decide who may claim jobs. They create the
		// directory only for a queue that is open to all, and leave it open too.
		if closed, failed := isClosed(ctx, s, q.entries()); closed || failed != nil {
			return nil, cmp.Or(failed, err)
		}
		creator = s.WithACL(zk.OpenACL()...)
	}
	if err := cas.EnsurePath(ctx, creator, q.claims(), zk.Persistent); err != nil {
		return nil, fault.PreferContextError(ctx, err)
	}
	return contend.Create(ctx, s, steps...)
}

func (q store) placeOp(s *zk.Session) zk.Op {
	return zk.OpCreate(zkpath.Join(q.claims(), layout.PlacePrefix), call.LabelOf(s), zk.Ephemeral|zk.Sequential)
}

// raceFrom calls write for the entry that belongs to place, until write succeeds
// or there is no such entry. It leaves no place behind.
func (q *Queue) raceFrom(
	ctx context.Context, place *contend.Contender, kind consumerKind, write entryWrite,
) (won bool, err error) {
	name := zkpath.Base(place.Path)
	q.scanner.mark(name)
	defer q.scanner.unmark(name)
	defer func() { // Deferred, so that the place is also deleted if the codec panics.
		if !won && place.Remove(ctx) != nil {
			q.store().abandon(ticket{Contender: *place}, kind)
		}
	}()
	for !won && err == nil {
		var e entry
		if e, err = q.scanner.entryOf(ctx, place.Session, q.store(), kind, name); e.name == "" {
			return false, fault.PreferContextError(ctx, err)
		}
		won, err = write(e, place.DeleteOps())
	}
	return won, err
}

// entryOf returns the entry that belongs to the named place. The entry's name is
// empty if there are too few free entries, or if someone has deleted the place.
func (sc *scanner) entryOf(
	ctx context.Context, s *zk.Session, q store, kind consumerKind, place string,
) (entry, error) {
	l, err := q.listClaims(ctx, s)
	ahead, found := slices.BinarySearch(l.places, place)
	if !found {
		return entry{}, err
	}
	free, _, err := q.dir(s).firstN(ctx, ahead+1, sc.isFree(ctx, s, q, kind, l))
	if len(free) <= ahead {
		return entry{}, err
	}
	return free[ahead], nil
}

// isFree returns the test of whether an entry is available, given the claims in l.
func (sc *scanner) isFree(
	ctx context.Context, s *zk.Session, q store, kind consumerKind, l claimList,
) func(entry) bool {
	return func(e entry) bool { return !l.has(e) && !sc.bad.skips(ctx, s, q.entryPath(e), kind) }
}

// maxGuessBits limits the entries that guess reads to about a thousand.
const maxGuessBits = 10

// guess chooses an entry for a consumer that may not have a place. It returns a
// random one of the first free entries that belong to no place. Their number doubles
// with each lost race, so that a crowd soon spreads out. guess returns the zero
// entry if there is none, or if a read fails.
func (sc *scanner) guess(ctx context.Context, s *zk.Session, q store, kind consumerKind, losses int) entry {
	l, err := q.listClaims(ctx, s)
	if err != nil {
		return entry{}
	}
	placed := len(l.places)
	free, _, _ := q.dir(s).firstN(ctx, placed+1<<min(losses, maxGuessBits), sc.isFree(ctx, s, q, kind, l))
	if len(free) <= placed {
		return entry{}
	}
	return free[placed+rand.N(len(free)-placed)]
}

// scanBehind is the scan of a consumer that has no place, while others have the
// places in l. It finds the first available entry that belongs to none of them.
func (sc *scanner) scanBehind(
	ctx context.Context, s *zk.Session, q store, kind consumerKind, l claimList,
) (c candidate, due int64, err error) {
	for _, name := range l.places {
		if !sc.isMarked(name) {
			c.rivals++
		}
	}
	isFree := sc.isFree(ctx, s, q, kind, l)
	free, due, err := q.dir(s).firstN(ctx, len(l.places)+1, func(e entry) bool {
		return !sc.isMarked(e.name) && isFree(e)
	})
	switch {
	case len(free) > len(l.places):
		c.entry = free[len(l.places)]
	case len(free) > 0 && kind == forTryTake:
		// TryTake cannot wait to see whether the places are used, and must not
		// report that no job is due. It therefore races for the first entry.
		c = candidate{entry: free[0]}
	case err == nil:
		// The consumer is about to wait for places to be deleted. A place that
		// no session owns never is, and so it soon becomes the first.
		if _, err = sc.checkClaim(ctx, s, zkpath.Join(q.claims(), l.places[0])); fault.NoAuth(err) {
			err = nil
		}
	}
	return c, due, err
}

// firstN is like naming.first, but returns up to n entries, in delivery order. It
// works only in Curator's layouts.
//
// naming.first goes through the entries with an ID or a delay separately from the
// plain ones. firstN collects n entries from each of those passes, and merges them.
func (h entryDir) firstN(ctx context.Context, n int, free func(entry) bool) (_ []entry, next int64, err error) {
	var plain, others []entry
	_, next, err = h.names.first(ctx, h, h.s.Now(), func(e entry) bool {
		if !free(e) {
			return false
		}
		pass := &plain
		if e.id != "" || e.due != 0 {
			pass = &others
		}
		*pass = append(*pass, e)
		return len(*pass) >= n
	})
	if err != nil {
		return nil, 0, err
	}
	all := append(plain, others...)
	slices.SortFunc(all, func(a, b entry) int {
		return cmp.Or(cmp.Compare(a.due, b.due), cmp.Compare(a.prio, b.prio), cmp.Compare(a.seq, b.seq))
	})
	all = slices.Compact(all) // entryDir.sooner may offer an entry again
	return all[:min(len(all), n)], next, nil
}
