// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/zkpath"
)

// history is PATH/job-history/GROUP/job-SEQ, which holds what a job would lose when
// a delay creates its entry anew (D78). Each delay replaces it, and the job's last
// transaction deletes it. kazoo and earlier releases do neither, and a quota may
// refuse it. So it may be missing, out of date, or an orphan.
type history struct {
	Entry    string `json:"entry"`           // the entry's name after that delay
	Enqueued int64  `json:"enqueued"`        // in ms of the ensemble's time
	Error    string `json:"error,omitempty"` // empty for a job with an id, whose record has it

	Undecodable postponements `json:"undecodable,omitzero"`

	path    string
	created zk.Zxid
}

// maxHistoryError bounds the stored bytes of a history's error. In an outage every job
// of a backlog has one, so long ones would fill the tree.
const maxHistoryError = 256

// cutForHistory shortens an error until it fits, with the escapes of JSON.
func cutForHistory(text string) string {
	const longestEscape = len(`\u003c`)
	for keep := min(len(text), maxHistoryError); ; {
		text = strings.ToValidUTF8(text[:keep], "")
		quoted, _ := json.Marshal(text) // a string always encodes
		excess := len(quoted) - len(`""`) - maxHistoryError
		if excess <= 0 {
			return text
		}
		keep = len(text) - max(excess/longestEscape, 1)
	}
}

// historyGroup sorts the histories by the attempts of their jobs. Each group is a
// directory, so counting it takes no scan, and no group can hide another.
type historyGroup int

const (
	groupPostponed historyGroup = iota // no attempt
	groupRetrying
	groupFailing
	historyGroups
)

const failingAttempts = 3 // fewer happen in a healthy queue

func groupOf(attempts int) historyGroup {
	if attempts >= failingAttempts {
		return groupFailing
	}
	return historyGroup(min(attempts, 1))
}

func (q queueStore) historyDir(g historyGroup) string {
	return zkpath.Join(q.sideDir(layout.QueueHistory), [...]string{"postponed", "retrying", "failing"}[g])
}

func (q queueStore) historyPath(g historyGroup, e entry) string {
	return fmt.Sprintf("%s/job-%010d", q.historyDir(g), e.seq)
}

// keepsHistory is false in Curator's layouts. A quota can refuse their claims, so
// histories that fill it would stop the consumers.
func (q queueStore) keepsHistory() bool { return q.names.hasClaims() }

func parseHistory(z zk.Znode) *history {
	h := &history{path: z.Path, created: z.Stat.Czxid}
	_ = json.Unmarshal([]byte(z.Data), h) // One that cannot be decoded still goes with its job.
	return h
}

// deleteOps returns no operations if h is nil.
func (h *history) deleteOps() []zk.Op {
	if h == nil {
		return nil
	}
	return deleteOps(h.path, zk.Token(h.created), zk.AnyVersion)
}

// readHistory returns nil if an entry has no history that s may read. own is 1 if st
// counts the caller's own delivery, so that a first delivery costs no read.
func (q queueStore) readHistory(ctx context.Context, s *zk.Session, e entry, st zk.Stat, own int) (*history, error) {
	if e.due == 0 || deliveriesOf(st) <= own || !q.keepsHistory() {
		return nil, nil
	}
	// Attempts may have been added since it was written, as by a crash.
	for g := groupOf(max(attemptsOf(st)-own, 0)); g >= 0; g-- {
		z, err := peek(ctx, s, q.historyPath(g, e))
		if err != nil && !noAuth(err) {
			return nil, preferContextError(ctx, err)
		}
		if z.Stat.Czxid == 0 {
			continue
		}
		h := parseHistory(z)
		if h.Entry == e.name {
			return h, nil
		}
		dir, _, err := s.Exists(ctx, q.entries())
		if err != nil || !h.predates(dir) {
			return h, preferContextError(ctx, err)
		}
	}
	return nil, nil
}

// predates reports whether h is older than the directory of the entries. The numbers
// have begun anew since, so h is not about the job that has its number now.
func (h *history) predates(entries zk.Stat) bool { return h.created < entries.Czxid }

// prepareHistory returns the operations that must precede the creation of a job's
// history in a group.
func (q queueStore) prepareHistory(
	ctx context.Context, s *zk.Session, g historyGroup, e entry, old *history,
) ([]zk.Op, error) {
	path := q.historyPath(g, e)
	if old != nil && old.path == path {
		return nil, nil
	}
	switch _, orphan, err := s.Exists(ctx, path); {
	case orphan || noAuth(err):
		return []zk.Op{zk.OpDelete(path, zk.AnyVersion)}, nil
	case err != nil:
		return nil, err
	}
	// Whoever may end a job must be able to delete its history, and nobody else.
	acl, _, err := s.GetACL(ctx, q.entries())
	if layout.HidesHashes(acl) {
		acl = nil
	}
	return makeDirOps(q.historyDir(g), acl), err
}

// enqueued returns when the job came into this queue.
func (e storedEntry) enqueued() time.Time {
	if e.history == nil || e.history.Enqueued == 0 {
		return e.Stat.Ctime
	}
	return time.UnixMilli(e.history.Enqueued)
}

// lastError returns the job's last error in this queue, or "".
func (e storedEntry) lastError() (text string) {
	if e.history != nil {
		text = e.history.Error
	}
	if e.record != nil {
		text = cmp.Or(e.record.Error, text)
	}
	return text
}
