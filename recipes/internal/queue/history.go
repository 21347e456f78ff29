// SPDX-License-Identifier: Apache-2.0

package queue

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes/internal/cas"
	"github.com/zk/zk/recipes/internal/fault"
)

// history is the data of the znode PATH/job-history/GROUP/job-SEQ. Delaying a
// job deletes its entry and creates a new one, which would lose the job's
// enqueue time and last error, so the history znode stores them (D78).
//
// Each time that a job is delayed, its history znode is replaced, and the
// transaction that ends the job deletes the znode. However, kazoo's consumers
// neither replace nor delete the znode, and a quota may prevent the history
// from being written. A history can therefore be missing, out of date, or left
// behind after its job has ended (an orphan).
type history struct {
	Entry    string `json:"entry"`           // the entry's name after the latest delay
	Enqueued int64  `json:"enqueued"`        // in Unix milliseconds of the ensemble's time
	Error    string `json:"error,omitempty"` // empty for a job with an ID, whose jobRecord holds the error

	Undecodable postponements `json:"undecodable,omitzero"`

	path    string
	created zk.Zxid
}

// maxHistoryError limits the size in bytes of the error text in a history
// znode. During an outage every job in the backlog stores an error, so long
// errors would fill the tree.
const maxHistoryError = 256

// cutForHistory truncates an error text so that it takes at most
// maxHistoryError bytes after JSON escaping.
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

// historyGroup classifies history znodes by how many attempts their jobs have
// used. Each group has its own directory, so that a group can be counted
// without a scan, and a large group cannot crowd another group out of a sample.
type historyGroup int

const (
	groupPostponed historyGroup = iota // the job has used no attempt
	groupRetrying
	groupFailing
	historyGroups
)

const failingAttempts = 3 // fewer attempts than this are normal in a healthy queue

func groupOf(attempts int) historyGroup {
	if attempts >= failingAttempts {
		return groupFailing
	}
	return historyGroup(min(attempts, 1))
}

func (q store) historyDir(g historyGroup) string {
	return zkpath.Join(q.sideDir(layout.QueueHistory), [...]string{"postponed", "retrying", "failing"}[g])
}

func (q store) historyPath(g historyGroup, e entry) string {
	return fmt.Sprintf("%s/job-%010d", q.historyDir(g), e.seq)
}

// keepsHistory reports whether the queue stores history znodes. Queues in
// Curator's layouts do not, because in those layouts a claim can be rejected
// for exceeding a quota. If histories used up the quota, consumers could no
// longer claim jobs.
func (q store) keepsHistory() bool { return q.names.hasClaims() }

func parseHistory(z zk.Znode) *history {
	h := &history{path: z.Path, created: z.Stat.Czxid}
	_ = json.Unmarshal([]byte(z.Data), h) // A history that cannot be decoded must still be deleted with its job.
	return h
}

// deleteOps returns the operations that delete the history znode, or no
// operations if h is nil.
func (h *history) deleteOps() []zk.Op {
	if h == nil {
		return nil
	}
	return cas.DeleteOps(h.path, zk.Token(h.created), zk.AnyVersion)
}

// readHistory returns the history of entry e, whose Stat is st. It returns nil
// if the entry has no history that s is allowed to read.
//
// A job that is delivered for the first time has no history, so readHistory
// skips the read for it. To let readHistory recognize that case, the caller
// says how many of the deliveries in st are its own. The last argument must be
// 1 if st already counts the delivery to the caller, and otherwise 0.
func (q store) readHistory(ctx context.Context, s *zk.Session, e entry, st zk.Stat, own int) (*history, error) {
	if e.due == 0 || deliveriesOf(st) <= own || !q.keepsHistory() {
		return nil, nil
	}
	// Also look in the lower groups, because the job may have used more
	// attempts since its history was written, for example if a worker crashed.
	for g := groupOf(max(attemptsOf(st)-own, 0)); g >= 0; g-- {
		z, err := cas.Peek(ctx, s, q.historyPath(g, e))
		if err != nil && !fault.NoAuth(err) {
			return nil, fault.PreferContextError(ctx, err)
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
			return h, fault.PreferContextError(ctx, err)
		}
	}
	return nil, nil
}

// predates reports whether h is older than the queue's directory of entries.
// Sequence numbers restart when that directory is created again, so such a
// history does not belong to the job that has the same sequence number now.
func (h *history) predates(entries zk.Stat) bool { return h.created < entries.Czxid }

// prepareHistory returns the operations that must run before the history of
// entry e is created in group g. They either delete a leftover znode at the
// history's path, or create the group's directory if it is missing.
func (q store) prepareHistory(
	ctx context.Context, s *zk.Session, g historyGroup, e entry, old *history,
) ([]zk.Op, error) {
	path := q.historyPath(g, e)
	if old != nil && old.path == path {
		return nil, nil
	}
	switch _, orphan, err := s.Exists(ctx, path); {
	case orphan || fault.NoAuth(err):
		return []zk.Op{zk.OpDelete(path, zk.AnyVersion)}, nil
	case err != nil:
		return nil, err
	}
	// Give the group's directory the same ACL as the directory of entries, so
	// that exactly those who may remove a job may also delete its history.
	acl, _, err := s.GetACL(ctx, q.entries())
	if layout.HidesHashes(acl) {
		acl = nil
	}
	return makeDirOps(q.historyDir(g), acl), err
}

// enqueued returns the time at which the job was first added to this queue.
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
