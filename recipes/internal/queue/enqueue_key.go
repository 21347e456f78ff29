// SPDX-License-Identifier: Apache-2.0

package queue

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/backdate"
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes/internal/cas"
	"github.com/zk/zk/recipes/internal/fault"
)

// A deduplication key is stored in the znode keys/key-KEY. The znode holds the
// length of the key's window, and the key is in use until the znode is that
// old. The znode's TTL serves only to clean up. The TTL cannot mark the end of
// the window, because the ensemble deletes expired znodes with some delay.
//
// The key of a pool's job counts only within the job's kind, and is stored in
// keys/key-KEY,KIND. A key that contains the kind's name, such as "mail/42", is
// stored in keys/key-KEY instead. Earlier releases keep such a key only there,
// and a single create finds it without a read. That znode is called the shared
// znode. Its data has one of three forms, all of which parse as a duration:
//
//   - WINDOW: a job without a kind has the key, which counts for all kinds.
//   - WINDOW followed by a kindSuffix: the key counts only for the kind that the
//     suffix identifies.
//   - perKind followed by WINDOW: each kind that uses the key has a znode of its
//     own. WINDOW covers the windows of the kinds whose names the key contains.
//     In stored keys, this form may also cover the other kinds.
//
// A kind whose name is not in the key never writes the shared znode. It could
// not tell whether an earlier job in its transaction has stored a key there.
//
// A tenant's job stores its key only in keys/key-KEY;TENANT, or in
// keys/key-KEY;TENANT,KIND if it has a kind.
const perKind = "+"

// kindSuffix is the format that records the offset and the length of a kind's
// name within a key. As a part of a duration, it is a fraction of a nanosecond,
// and so has no effect. A window is at least a millisecond, so it never ends in
// "ns" by itself.
const kindSuffix = ".%03d%03dns"

// startPrefix is the format that records when a window has begun, in Unix
// milliseconds, if the job has come from an outbox. It precedes the window, and
// like a kindSuffix has no effect on the duration. The znode's age would not do,
// because the job may have waited out an outage, even during the write.
const startPrefix = ".%015dns"

// keyStart returns the startPrefix of a job that is enqueued with ctx, or "" if
// its window begins when the key is stored.
func keyStart(ctx context.Context) string {
	if t, ok := backdate.Of(ctx); ok {
		return fmt.Sprintf(startPrefix, max(t.UnixMilli(), 0))
	}
	return ""
}

// storedKey is the znode of a deduplication key, as it was read.
type storedKey struct {
	zk.Znode               // has a zero Stat if the znode does not exist
	left     time.Duration // the rest of the window; not positive unless the key is in use
}

func (k storedKey) inUse() bool { return k.left > 0 }

// soleKind returns the kind that the shared znode k of the given key records,
// or "" if it records none.
func (k storedKey) soleKind(key string) string {
	var at, n uint
	_, err := fmt.Sscanf(k.Data[max(0, strings.LastIndex(k.Data, ".")):], kindSuffix, &at, &n)
	if err != nil || at+n > uint(len(key)) {
		return ""
	}
	return key[at : at+n]
}

// excludes reports whether the shared znode k alone shows job to be a duplicate.
func (k storedKey) excludes(job newJob) bool {
	return k.inUse() && !strings.HasPrefix(k.Data, perKind) && cmp.Or(k.soleKind(job.Key), job.kind) == job.kind
}

// replaceOps returns operations that replace the znode by applying create. They
// fail with a conflict if the znode has changed since it was read.
func (k storedKey) replaceOps(create zk.Op) []zk.Op {
	if k.Stat.Czxid == 0 {
		return []zk.Op{create}
	}
	return append(cas.DeleteOps(k.Path, zk.Token(k.Stat.Czxid), zk.AnyVersion), create)
}

// unchangedOp returns an operation that fails with a conflict if the znode has
// changed since it was read.
func (k storedKey) unchangedOp() zk.Op {
	if k.Stat.Czxid == 0 {
		return zk.OpCheckAbsent(k.Path)
	}
	return zk.OpCheckCreated(k.Path, zk.Token(k.Stat.Czxid))
}

func readKey(ctx context.Context, s *zk.Session, path string, opt ...zk.ReadOption) (k storedKey, err error) {
	if k.Znode, err = cas.Peek(ctx, s, path, opt...); err != nil || k.Stat.Czxid == 0 {
		return k, fault.PreferContextError(ctx, err)
	}
	window, err := time.ParseDuration(k.Data)
	if err != nil {
		return k, fault.Undecodable(k.Znode, err)
	}
	start, millis := k.Stat.Ctime, int64(0)
	if _, err := fmt.Sscanf(strings.TrimPrefix(k.Data, perKind), startPrefix, &millis); err == nil {
		start = time.UnixMilli(min(millis, start.UnixMilli()))
	}
	now, backdated := backdate.Of(ctx)
	if !backdated {
		now = s.Now()
	}
	k.left = start.Add(window).Sub(now)
	return k, nil
}

// keyPath returns the path of the znode of a job's key for the given kind. If
// kind is empty and the job has no tenant, that is the shared znode.
func (q store) keyPath(job newJob, kind string) string {
	name := layout.WithTenant(layout.KeyPrefix+layout.Escape(job.Key), layout.Escape(job.Tenant))
	if kind != "" {
		name += "," + layout.Escape(kind) // an escaped string has no comma
	}
	return zkpath.Join(q.sideDir(layout.QueueKeys), name)
}

func createKeyOp(path, prefix string, window time.Duration, suffix string) zk.Op {
	return zk.OpCreate(path, []byte(prefix+window.String()+suffix), zk.Parents).WithTTL(window)
}

func (o EnqueueOptions) window() time.Duration { return cmp.Or(o.Window, defaultKeyWindow) }

// sharesKey reports whether jobs of other kinds can use the shared znode of the
// job's key too.
func (j newJob) sharesKey() bool { return j.kind != "" && j.Tenant == "" }

func (j newJob) keyNamesKind() bool { return j.sharesKey() && strings.Contains(j.Key, j.kind) }

// ownKeyOp returns the operation that stores a job's key for its own kind and
// tenant.
func (q store) ownKeyOp(job newJob) zk.Op {
	return createKeyOp(q.keyPath(job, job.kind), job.start, job.window(), "")
}

// soleKeyOp returns the operation that stores a key that names its job's kind
// in the shared znode.
func (q store) soleKeyOp(job newJob) zk.Op {
	suffix := fmt.Sprintf(kindSuffix, strings.Index(job.Key, job.kind), len(job.kind))
	return createKeyOp(q.keyPath(job, ""), job.start, job.window(), suffix)
}

// reserveKeyOps returns the operations that store a job's deduplication key, or
// reports that the key is still in use. The operations fail with a conflict if
// another producer stores the key first.
func (q store) reserveKeyOps(
	ctx context.Context, s *zk.Session, job newJob,
) (ops []zk.Op, duplicate bool, err error) {
	if job.Key == "" {
		return nil, false, nil
	}
	if job.sharesKey() {
		shared, err := q.readSharedKey(ctx, s, job)
		switch {
		case err != nil || shared.excludes(job):
			return nil, err == nil, err
		case job.keyNamesKind() && !shared.inUse():
			return shared.replaceOps(q.soleKeyOp(job)), false, nil
		case job.keyNamesKind():
			ops = q.shareKeyOps(job, shared)
		case job.alone:
			ops = []zk.Op{shared.unchangedOp()}
		}
	}
	own, err := readKey(ctx, s, q.keyPath(job, job.kind))
	if err != nil || own.inUse() {
		return nil, err == nil, err
	}
	return append(own.replaceOps(q.ownKeyOp(job)), ops...), false, nil
}

// createKeyOps returns the operations that store a job's deduplication key.
// They fail with zk.ErrNodeExists if the key is in use. If the key names the
// job's kind, they also fail if it names another kind that is using it.
func (q store) createKeyOps(ctx context.Context, s *zk.Session, job newJob) ([]zk.Op, error) {
	switch {
	case job.Key == "":
		return nil, nil
	case !job.sharesKey():
		return []zk.Op{q.ownKeyOp(job)}, nil
	case job.keyNamesKind():
		return []zk.Op{q.soleKeyOp(job)}, nil
	}
	shared, err := q.readSharedKey(ctx, s, job)
	if shared.excludes(job) {
		return []zk.Op{createKeyOp(shared.Path, "", job.window(), "")}, nil
	}
	return []zk.Op{q.ownKeyOp(job)}, err
}

// readSharedKey reads the shared znode of a job's key. The read is linearizable
// if no conflict would reveal that it was stale. That is the case for a job that
// does not write the znode, and cannot guard it either, because an earlier job
// in the same transaction may write it.
func (q store) readSharedKey(ctx context.Context, s *zk.Session, job newJob) (storedKey, error) {
	if !job.alone && !job.keyNamesKind() {
		return readKey(ctx, s, q.keyPath(job, ""), zk.Linearizable)
	}
	return readKey(ctx, s, q.keyPath(job, ""))
}

// shareKeyOps returns the operations that create the shared znode, which is in
// use, anew in the form with perKind. If that znode holds the key of one other
// kind, they move that key to the kind's own znode.
func (q store) shareKeyOps(job newJob, shared storedKey) []zk.Op {
	ops := shared.replaceOps(createKeyOp(shared.Path, perKind+job.start, max(job.window(), shared.left), ""))
	if kind := shared.soleKind(job.Key); kind != "" {
		own := q.keyPath(job, kind)
		ops = append(ops, clearOps(own, 0)...)
		ops = append(ops, createKeyOp(own, job.start, max(shared.left, time.Millisecond), ""))
	}
	return ops
}
