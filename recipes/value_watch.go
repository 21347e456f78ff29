// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"iter"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/cas"
	"github.com/zk/zk/recipes/internal/fault"
	"github.com/zk/zk/recipes/internal/subtree"
)

// valueWatch watches the znode of a Value. It implements both Value.Watch and
// Value.Live.
type valueWatch[T any] struct {
	value  *Value[T]
	fresh  subtree.Freshness
	stored bool // whether the last valid value came from the znode rather than from Default
}

// watchAs calls decode on the current state of w's znode and again after each
// change, and passes the results to yield. It also yields the errors of the watch.
func watchAs[T, R any](
	ctx context.Context, w *valueWatch[T], decode func(*zk.Session, zk.Znode) (R, error), yield func(R, error) bool,
) {
	v := w.value
	show := func(s *zk.Session, z zk.Znode, refusal error) bool {
		if refusal != nil {
			return yield(*new(R), refusal)
		}
		x, err := decode(s, z)
		if err == nil {
			if w.stored && cas.Unwritten(z.Stat) {
				s.Logger().Warn("stored value was deleted; using the default", "path", v.Path)
			}
			w.stored = !cas.Unwritten(z.Stat)
		}
		return yield(x, err)
	}
	if err := watchZnode(ctx, v.Session, "watch value", v.Path, &w.fresh, show); err != nil {
		yield(*new(R), err)
	}
}

// watchDecoded yields the result of calling decode on a znode, first for its
// current state and then after each change. Like Value.Watch, it skips
// intermediate states if the consumer is slow, and its sequence ends in the
// same cases.
func watchDecoded[T any](
	ctx context.Context, src zk.SessionSource, op, path string, decode func(zk.Znode) (T, error),
) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		var fresh subtree.Freshness
		err := watchZnode(ctx, src, op, path, &fresh, func(_ *zk.Session, z zk.Znode, refusal error) bool {
			if refusal != nil {
				return yield(*new(T), refusal)
			}
			return yield(decode(z))
		})
		if err != nil {
			yield(*new(T), err)
		}
	}
}

// watchZnode calls fn with a znode's current state, and with its newest state
// after each change. When a session ends, watchZnode continues on the next one.
// If an ACL denies the read, fn receives that error as its last argument.
//
// watchZnode returns nil if fn returns false, or if an ACL denies the very
// first read. Unlike zk.Session.WatchValue, it tracks how long a change has
// been waiting to be read, and records that in the given freshness.
func watchZnode(
	ctx context.Context, src zk.SessionSource, op, path string, fresh *subtree.Freshness,
	fn func(s *zk.Session, z zk.Znode, refusal error) bool,
) error {
	var last zk.Znode
	began := false
	return call.KeepFollowing(ctx, src, op, path, func(s *zk.Session) error {
		w, err := s.Watch(ctx, path, zk.WatchNode|zk.WatchAccess)
		if err != nil {
			return err
		}
		defer w.Close()
		defer fresh.Stop()
		for {
			data, st, err := s.GetString(ctx, path)
			switch {
			case fault.NoAuth(err):
				fresh.Stop()
				last = zk.Znode{}
				if !fn(s, last, err) || !began {
					return nil
				}
			case err != nil && !fault.NoNode(err):
				return err
			default:
				fresh.Follows(s, time.Time{})
				if last.Path == "" || st.Mzxid != last.Stat.Mzxid || data != last.Data {
					last, began = zk.Znode{Path: path, Data: data, Stat: st}, true
					if !fn(s, last, nil) {
						return nil
					}
				}
			}
			if !awaitData(w.Events()) {
				return w.Err()
			}
			fresh.Lacks(time.Now())
		}
	})
}

// awaitData waits for an event that may indicate a change to a znode's data,
// and then discards any further events that are already queued. It returns
// false if the watch has ended.
func awaitData(events <-chan zk.Event) bool {
	for found := false; !found || len(events) > 0; {
		ev, ok := <-events
		if !ok || ev.Type == zk.EventSession {
			return false
		}
		found = found || ev.Type != zk.EventChildren
	}
	return true
}
