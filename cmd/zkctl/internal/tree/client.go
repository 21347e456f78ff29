// SPDX-License-Identifier: Apache-2.0

package tree

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/backup"
	"github.com/zk/zk/internal/zkpath"
	"github.com/zk/zk/wire"
)

// Client is a session that also works on whole subtrees.
type Client struct {
	*wire.Client
	RequestTimeout time.Duration // bounds each request of a long command
	Legacy         bool          // the server may know only the requests of ZooKeeper 3.4
	Chroot         string        // of the session, or ""
	CountsUp       bool          // the server has refused to set a sequence counter
	Member         *bool         // the answer of IsMember, once it is known
	MaxFrame       int           // the size of the longest request; 0 means MaxRequest

	Notef func(format string, args ...any) // warns the user; may be nil
}

// IsReserved reports whether path belongs to the servers. Below a chroot, a
// znode named zookeeper is an ordinary one.
func (c *Client) IsReserved(path string) bool { return zkpath.Within(c.Chroot+path, backup.Reserved) }

// WithTimeout runs one request of a long command under RequestTimeout.
func (c *Client) WithTimeout(ctx context.Context, fn func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, c.RequestTimeout)
	defer cancel()
	return fn(ctx)
}

// IsMember reports whether the server is a member of zk, and not Apache ZooKeeper or a
// release too old to tell apart. The first call sends an operation that only members
// can decode, for a znode that does not exist. It is not safe for concurrent use.
func (c *Client) IsMember(ctx context.Context) (bool, error) {
	if c.Member == nil {
		err := c.WithTimeout(ctx, func(ctx context.Context) error {
			_, err := c.Do(ctx, wire.OpAdvanceSequence("/zkctl-"+UUID(), 0))
			return err
		})
		switch zk.CodeOf(err) {
		case zk.ErrMarshalling:
			c.Member = new(false)
		case zk.ErrNoNode, zk.ErrUnimplemented:
			c.Member = new(true)
		case zk.ErrNotReadOnly: // both kinds say so, and a member without a quorum must still be copied whole
			return true, nil
		default:
			return false, err
		}
	}
	return *c.Member, nil
}

// CheckPath rejects a path that the server would reject. Servers differ in their
// limit on a path's length, so it asks the server about a long one.
func (c *Client) CheckPath(ctx context.Context, path string) error {
	invalid := zk.ValidPath(c.Chroot + strings.TrimSuffix(path, "/"))
	if invalid == nil || path == "/" {
		return nil
	}
	err := c.WithTimeout(ctx, func(ctx context.Context) error {
		_, err := c.Txn(ctx, wire.OpCheck(path, zk.AnyVersion))
		return err
	})
	switch zk.CodeOf(err) {
	case zk.ErrNoNode, zk.ErrNoAuth:
		return nil
	case zk.ErrBadArguments:
		return invalid
	}
	return err
}

// DataBatch is how many znodes one request reads. With 1 MiB in each, the
// response still fits a zk server's limit.
const DataBatch = 32

// MaxReply has room for a DataBatch of the largest values, which ZooKeeper sends
// without asking.
const MaxReply = DataBatch * 33 << 20

// ValuesPerRead is DataBatch, or fewer if MaxFrame says that values are large. A
// server builds each response in memory.
func (c *Client) ValuesPerRead() int {
	return max(DataBatch*MaxRequest/max(c.MaxFrame, MaxRequest), 1)
}

// childrenBatch is how many lists of children one request asks for.
const childrenBatch = 128

// TxnBatch is how many znodes one transaction deletes or changes.
const TxnBatch = 500

// BatchBytes bounds the paths and data of a request that has several znodes.
// It is well below MaxRequest.
const BatchBytes = 512 << 10

// MaxRequest is the size of the longest request that servers accept by default.
const MaxRequest = 1<<20 - 1

// maxInflight is how many requests run concurrently, so that a large tree does
// not cost one round trip for each batch.
const maxInflight = 16

// ForEachBatch calls fn concurrently for batches of list, until a call fails.
func ForEachBatch[T any](list []T, size int, fn func(part []T) error) error {
	parts := make(chan []T)
	var workers sync.WaitGroup
	var errs [maxInflight]error
	var failed atomic.Bool
	for i := range errs {
		workers.Go(func() {
			for part := range parts {
				if !failed.Load() {
					errs[i] = fn(part)
					failed.CompareAndSwap(false, errs[i] != nil)
				}
			}
		})
	}
	for part := range slices.Chunk(list, size) {
		parts <- part
	}
	close(parts)
	workers.Wait()
	return cmp.Or(errs[:]...)
}

// ListSubtree lists root and everything below it, in the order of
// zkpath.Compare. A znode that is deleted meanwhile may or may not be listed.
func (c *Client) ListSubtree(ctx context.Context, root string) ([]string, error) {
	return c.listSubtree(ctx, root, nil, func(string) bool { return false }, func(string) {})
}

// ListUserZnodes is ListSubtree under a rate limit. It does not enter the
// servers' own subtree, which may be unreadable. It tells progress how far it
// is, one call at a time, and "" at the end.
func (c *Client) ListUserZnodes(
	ctx context.Context, root string, limit *Limiter, progress func(text string),
) ([]string, error) {
	defer progress("")
	return c.listSubtree(ctx, root, limit, c.IsReserved, progress)
}

func (c *Client) listSubtree(
	ctx context.Context, root string, limit *Limiter, skip func(path string) bool, progress func(text string),
) ([]string, error) {
	if _, ok, err := c.Exists(ctx, root); err != nil {
		return nil, err
	} else if !ok {
		return nil, &zk.Error{Op: "list", Path: root, Code: zk.ErrNoNode}
	}
	paths := []string{root}
	for level := paths; len(level) > 0; {
		var mu sync.Mutex // guards below
		var below []string
		err := ForEachBatch(level, childrenBatch, func(batch []string) error {
			cost := len(batch) / namesPerZnode
			if c.Legacy { // an old server needs a request for each
				cost = len(batch)
			}
			if err := limit.Wait(ctx, cost); err != nil {
				return err
			}
			var results []zk.ReadResult
			err := c.WithTimeout(ctx, func(ctx context.Context) (err error) {
				results, err = c.readChildren(ctx, batch)
				return err
			})
			mu.Lock()
			defer mu.Unlock()
			for i, r := range results {
				switch r.Code {
				case 0:
					for _, name := range r.Names {
						below = append(below, zkpath.Join(batch[i], name))
					}
				case zk.ErrNoNode: // it has just gone
				default:
					return &zk.Error{Op: "list", Path: batch[i], Code: r.Code}
				}
			}
			progress(fmt.Sprintf("%d znodes listed", len(paths)+len(below)))
			return err
		})
		if err != nil {
			return nil, err
		}
		level = slices.DeleteFunc(below, skip)
		paths = append(paths, level...)
	}
	slices.SortFunc(paths, zkpath.Compare)
	return paths, nil
}

// readChildren lists the children of each path: in one request, where the
// server can.
func (c *Client) readChildren(ctx context.Context, paths []string) ([]zk.ReadResult, error) {
	if !c.Legacy {
		reads := make([]zk.ReadRequest, len(paths))
		for i, p := range paths {
			reads[i] = zk.ReadRequest{Path: p, Children: true}
		}
		return c.multiRead(ctx, reads)
	}
	results := make([]zk.ReadResult, len(paths))
	for i, p := range paths {
		names, _, err := c.Children(ctx, p)
		switch {
		case err == nil:
			results[i].Names = names
		case errors.Is(err, zk.ErrNoNode):
			results[i].Code = zk.ErrNoNode
		default:
			return nil, err
		}
	}
	return results, nil
}

// multiRead is MultiRead, in several requests if the paths are too long for one.
func (c *Client) multiRead(ctx context.Context, reads []zk.ReadRequest) ([]zk.ReadResult, error) {
	results, err := c.MultiRead(ctx, reads...)
	half := len(reads) / 2
	if half == 0 || !errors.Is(err, zk.ErrTooLarge) {
		return results, err
	}
	if results, err = c.multiRead(ctx, reads[:half]); err != nil {
		return nil, err
	}
	rest, err := c.multiRead(ctx, reads[half:])
	return append(results, rest...), err
}

// ReadData reads znodes: in one request, where the server can.
func (c *Client) ReadData(ctx context.Context, paths []string) ([]zk.ReadResult, error) {
	if len(paths) == 0 {
		return nil, nil
	}
	if !c.Legacy {
		reads := make([]zk.ReadRequest, len(paths))
		for i, p := range paths {
			reads[i] = zk.ReadRequest{Path: p}
		}
		return c.multiRead(ctx, reads)
	}
	results := make([]zk.ReadResult, len(paths))
	for i, p := range paths {
		data, st, err := c.Get(ctx, p)
		if err != nil && !errors.Is(err, zk.ErrNoNode) && !errors.Is(err, zk.ErrNoAuth) {
			return nil, err
		}
		results[i] = zk.ReadResult{Data: data, Stat: st, Code: zk.CodeOf(err)}
	}
	return results, nil
}

// DeleteAll deletes the paths that ListSubtree has returned, in transactions of
// at most size znodes. If another client changes the subtree meanwhile, it lists
// it again, up to ten times.
func (c *Client) DeleteAll(ctx context.Context, paths []string, size int) error {
	root := paths[0]
	for try := 0; ; try++ {
		slices.Reverse(paths)
		err := error(nil)
		for batch := range c.batches(paths, size) {
			ops := make([]wire.Op, len(batch))
			for i, p := range batch {
				ops[i] = wire.OpDelete(p, zk.AnyVersion)
			}
			if _, err = c.Txn(ctx, ops...); err != nil {
				break
			}
		}
		if err == nil || try == 10 || !errors.Is(err, zk.ErrNoNode) && !errors.Is(err, zk.ErrNotEmpty) {
			return err
		}
		if paths, err = c.ListSubtree(ctx, root); errors.Is(err, zk.ErrNoNode) {
			return nil
		} else if err != nil {
			return err
		}
	}
}

// batches cuts paths into parts of at most size paths and BatchBytes, but of at
// least one path.
func (c *Client) batches(paths []string, size int) iter.Seq[[]string] {
	return func(yield func([]string) bool) {
		first, bytes := 0, 0
		for i, path := range paths {
			more := len(c.Chroot) + len(path)
			if i-first == size || i > first && bytes+more > BatchBytes {
				if !yield(paths[first:i]) {
					return
				}
				first, bytes = i, 0
			}
			bytes += more
		}
		yield(paths[first:])
	}
}
