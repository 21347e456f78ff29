// SPDX-License-Identifier: Apache-2.0

package queue

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/recipes/internal/clock"
)

// Curator's entries have these names, where SEQ is the sequence number:
//
//   - A plain job is named queue-SEQ.
//   - A job with a priority is named queue-1PPPPPPPPSEQ, where PPPPPPPP is the
//     priority as eight hex digits. For a negative priority, a 0 replaces the
//     1.
//   - A job with an ID is named queue-|ID|SEQ.
//   - A delayed job is named queue-|MILLIS|SEQ, where MILLIS is its due time in
//     hex.
//
// Curator's consumers sort the names as strings, except that they sort jobs
// with an ID by sequence number, and delayed jobs by due time.
const (
	curatorPrefix   = "queue-"
	curatorBar      = "|"
	priorityDigits  = 1 + 8
	shortestOrdinal = 10 // the fewest digits in a sequence number
)

// curatorNames is the layout of Curator's queues.
type curatorNames struct{ delays bool }

func (curatorNames) dirs(path string) (entries, claims string) {
	return path, path + layout.CuratorClaimsSuffix
}

// sideDir returns a sibling of the queue's znode rather than a child, because
// Curator's consumers expect every child to be an entry.
func (curatorNames) sideDir(path, name string) string { return path + "-" + name }

func (curatorNames) hasClaims() bool     { return false }
func (curatorNames) hasJobOptions() bool { return false }
func (n curatorNames) hasDelays() bool   { return n.delays }

// missing returns 0, so that the directories of entries and claims are created
// as persistent znodes. Curator creates both directories once, at startup, and
// expects them to exist from then on.
func (curatorNames) missing() zk.CreateMode { return 0 }

func (n curatorNames) prefix(p placement, now time.Time) (string, error) {
	switch {
	case !p.due.IsZero() && !n.delays:
		return "", errors.New("layout Curator does not support delays: use CuratorDelay")
	case p.id != "" && n.delays:
		return "", errors.New("layout CuratorDelay does not support ids: use Curator")
	case p.prio != noPriority && n.delays:
		return "", errors.New("layout CuratorDelay does not support priorities: use Curator")
	case !p.due.IsZero():
		return fmt.Sprintf("%s|%08X|", curatorPrefix, hexMillis(p.due, now)), nil
	case p.id != "":
		return curatorPrefix + curatorBar + p.id + curatorBar, nil
	case p.prio != noPriority:
		return fmt.Sprintf("%s1%08X", curatorPrefix, p.prio), nil
	}
	return curatorPrefix, nil
}

// hexMillis returns due in Unix milliseconds, clamped so that it has as many
// hex digits as now. Names are sorted as strings, so a due time of a different
// length would sort incorrectly. All times from 2004 to 2527 have the same
// number of digits.
func hexMillis(due, now time.Time) int64 {
	low := int64(1)
	for ; low <= now.UnixMilli()/16; low *= 16 {
	}
	high := low*16 - 1
	if due.After(time.UnixMilli(high)) {
		return high
	}
	return max(clock.CeilMillis(due), low)
}

// id replaces vertical bars and slashes with underscores, as Curator does. Two
// different IDs can therefore give the same result.
func (curatorNames) id(id string) string { return strings.NewReplacer("/", "_", "|", "_").Replace(id) }

func (n curatorNames) parse(name string) (e entry, ok bool) {
	rest, ok := strings.CutPrefix(name, curatorPrefix)
	if !ok {
		return e, false
	}
	e = entry{name: name, prio: noPriority}
	if marked, ok := strings.CutPrefix(rest, curatorBar); ok {
		mark, number, ok := strings.Cut(marked, curatorBar)
		if !ok || mark == "" {
			return e, false
		}
		if n.delays {
			due, err := strconv.ParseUint(mark, 16, 63)
			if err != nil || due == 0 {
				return e, false
			}
			e.due = int64(due)
		} else {
			e.id = mark
		}
		rest = number
	} else if len(rest) >= priorityDigits+shortestOrdinal {
		bits, err := strconv.ParseUint(rest[1:priorityDigits], 16, 32)
		e.prio = int(int32(uint32(bits)))
		if err != nil || rest[0] != '0' && rest[0] != '1' || (rest[0] == '0') != (e.prio < 0) {
			return e, false
		}
		rest = rest[priorityDigits:]
	}
	e.seq, ok = zk.Sequence(rest)
	return e, ok && layout.AllDigits(rest)
}

// first finds the next job in the order that Curator uses:
//
//   - Jobs that have neither an ID nor a delay are delivered in name order.
//   - Jobs with an ID are delivered in sequence order. Jobs that have neither
//     an ID nor a priority take their places in that same order.
//   - Delayed jobs are delivered last, in the order of their due times.
func (n curatorNames) first(
	ctx context.Context, h entryDir, now time.Time, free func(entry) bool,
) (best entry, next int64, err error) {
	err = h.from(ctx, curatorPrefix, func(e entry) bool {
		if e.due != 0 || e.id != "" {
			return false
		}
		if !free(e) {
			return true
		}
		best = e
		return false
	})
	if err == nil && best.prio == noPriority && best.name != "" {
		best, err = h.sooner(ctx, best, free)
	}
	if err != nil || n.delays && best.name != "" {
		return best, 0, err
	}
	named := false
	err = h.from(ctx, curatorPrefix+curatorBar, func(e entry) bool {
		switch {
		case !n.delays:
			named = true
			return false
		case e.due > now.UnixMilli():
			next = e.due
			return false
		case !free(e):
			return true
		}
		best = e
		return false
	})
	if err == nil && n.delays && best.name != "" {
		best, err = h.sooner(ctx, best, free)
		next = 0
	}
	if err != nil || !named {
		return best, next, err
	}
	if best.prio == noPriority {
		best, err = h.firstWithID(ctx, curatorPrefix+curatorBar, noPriority, best, free)
		return best, 0, err
	}
	// An entry with an ID comes before every entry that has a priority.
	first, err := h.firstWithID(ctx, curatorPrefix+curatorBar, noPriority, entry{}, free)
	if first.name != "" || err != nil {
		return first, 0, err
	}
	return best, 0, nil
}

func (n curatorNames) withID(ctx context.Context, h entryDir, id string) (found []entry, err error) {
	err = h.from(ctx, curatorPrefix+curatorBar+id+curatorBar, func(e entry) bool {
		if e.id != id {
			return false
		}
		found = append(found, e)
		return true
	})
	return found, err
}

func (n curatorNames) placeDeadLetter(id string, due time.Time) placement {
	if n.delays {
		return placement{prio: noPriority, due: due}
	}
	return placement{prio: noPriority, id: id}
}

// minDueDigits is the minimum number of hex digits in a due time.
const minDueDigits = 10

func (n curatorNames) deadLetterMark(e entry) string {
	if n.delays && e.due != 0 {
		return fmt.Sprintf("%08X", e.due)
	}
	// Suppose that a tool has opened a CuratorDelay queue with the Curator
	// layout instead. That layout parses the due time in an entry's name as an
	// ID. An ID that looks like a due time therefore counts as a dead letter's
	// mark too.
	if strings.HasPrefix(e.id, deadLetterID) || layout.IsHex(e.id, max(len(e.id), minDueDigits)) {
		return e.id
	}
	return ""
}

func (curatorNames) withMark(ctx context.Context, h entryDir, mark string) ([]entry, error) {
	// The mark is the part of a dead letter's name that links it to its error,
	// and is either an ID or a due time. To find both kinds with withID, parse
	// the names with the plain Curator layout rather than CuratorDelay. The
	// plain layout reads a due time as an ID.
	h.names = curatorNames{}
	return h.names.withID(ctx, h, mark)
}

// Curator stores one or more jobs (items) in an entry's data. The data begins
// with a version number. Each item follows as itemMark, the item's length and
// the item's bytes, and the data ends with itemsEnd. Numbers are big-endian.
const (
	itemsVersion = 0x00010001
	itemMark     = 0x01
	itemsEnd     = 0x02
)

func (curatorNames) pack(items ...[]byte) []byte {
	b := binary.BigEndian.AppendUint32(nil, itemsVersion)
	for _, item := range items {
		b = binary.BigEndian.AppendUint32(append(b, itemMark), uint32(len(item)))
		b = append(b, item...)
	}
	return append(b, itemsEnd)
}

// unpack splits an entry's data into its items. Like Curator, it ignores any
// bytes after the end marker.
func (curatorNames) unpack(data string) (items []string, err error) {
	rest := data
	number := func() uint32 {
		n := binary.BigEndian.Uint32([]byte(rest[:4]))
		rest = rest[4:]
		return n
	}
	if len(rest) < 4 {
		return nil, errors.New("data is too short for Curator's item format")
	}
	if v := number(); v != itemsVersion {
		return nil, fmt.Errorf("unknown version %#08x of Curator's item format, want %#08x", v, itemsVersion)
	}
	for len(rest) > 0 {
		mark := rest[0]
		rest = rest[1:]
		switch {
		case mark == itemsEnd && len(items) == 0:
			return nil, errors.New("entry in Curator's item format has no items")
		case mark == itemsEnd:
			return items, nil
		case mark != itemMark:
			return nil, fmt.Errorf("unknown marker %#02x in Curator's item format", mark)
		case len(rest) < 4:
			return nil, errTruncated
		}
		size := number()
		if uint64(size) > uint64(len(rest)) {
			return nil, errTruncated
		}
		items = append(items, rest[:size])
		rest = rest[size:]
	}
	return nil, errTruncated
}

var errTruncated = errors.New("entry in Curator's item format is truncated")
