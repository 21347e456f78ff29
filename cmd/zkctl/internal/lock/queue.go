// SPDX-License-Identifier: Apache-2.0

package lock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/cmd/zkctl/internal/tree"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/wire"
)

// lockMark is between the unique part and the number of a contender's znode, as
// Curator's InterProcessMutex and recipes.Lock have it.
const lockMark = "-lock-"

// Contender is a session that holds a lock or waits for it.
type Contender struct {
	Holds   bool      `json:"holds"`
	Since   time.Time `json:"since"`
	Session string    `json:"session"`
	Data    string    `json:"data"`
	Name    string    `json:"name"`
}

var errHeld = exit.WithCode(errors.New("somebody else holds the lock"), zk.ErrNodeExists)

var errDeleted = exit.WithCode(errors.New("somebody has deleted the znode that waited for the lock"),
	zk.ErrSessionExpired)

// enqueue creates this session's znode in the wait queue. If the outcome of the
// creation is unknown, it looks for the znode by its unique name.
func enqueue(ctx context.Context, c *tree.Client, path string) (me string, token zk.Zxid, err error) {
	unique := "_c_" + tree.UUID() + lockMark
	err = c.WithTimeout(ctx, func(ctx context.Context) error {
		if err := tree.CreateParents(ctx, c, path); err != nil {
			return err
		}
		mode := zk.Container
		if c.Legacy {
			mode = zk.Persistent
		}
		for {
			if _, err := c.Create(ctx, path, nil, mode); err != nil && !errors.Is(err, zk.ErrNodeExists) {
				return err
			}
			host, _ := os.Hostname()
			r, err := c.Do(ctx,
				wire.OpCreate(path+"/"+unique, []byte(host+" "+strconv.Itoa(os.Getpid())), zk.Ephemeral|zk.Sequential))
			e, _ := errors.AsType[*zk.Error](err)
			switch {
			case err == nil:
				me = r.Path
			case errors.Is(err, zk.ErrNoNode): // the empty container was reaped
				continue
			case e != nil && e.MaybeApplied && ctx.Err() == nil:
				names, _, err := c.Children(ctx, path)
				if err != nil {
					return err
				}
				i := slices.IndexFunc(names, func(n string) bool { return strings.HasPrefix(n, unique) })
				if i < 0 {
					continue
				}
				me = path + "/" + names[i]
			default:
				return err
			}
			st, ok, err := c.Exists(ctx, me)
			if err == nil && !ok {
				err = zk.ErrSessionExpired
			}
			token = st.Czxid
			return err
		}
	})
	return me, token, err
}

// lockNumber returns the place of a contender for a lock, from its name. It is
// -1 for other znodes.
func lockNumber(name string) int64 {
	prefix := strings.TrimRight(name, "0123456789")
	n, err := strconv.ParseInt(name[len(prefix):], 10, 64)
	if err != nil || !strings.HasSuffix(prefix, "lock-") && recipes.PartOf(name) != recipes.PartLocker {
		return -1
	}
	return n
}

// awaitTurn waits until me is first in the queue. It watches only its
// predecessor, so that a release wakes one waiter.
func awaitTurn(ctx context.Context, c *tree.Client, path, me string, try bool) error {
	name := me[strings.LastIndexByte(me, '/')+1:]
	mine := lockNumber(name)
	if mine < 0 { // ZooKeeper's counter has overflowed
		return fmt.Errorf("%s has no valid sequence number: delete %s, so that the numbers start again", me, path)
	}
	for {
		names, _, err := c.Children(ctx, path)
		if err != nil {
			return explainTimeout(ctx, err)
		}
		if !slices.Contains(names, name) {
			return errDeleted
		}
		before := slices.DeleteFunc(names, func(n string) bool { return lockNumber(n) < 0 || lockNumber(n) >= mine })
		if len(before) == 0 {
			return nil
		}
		last := slices.MaxFunc(before, func(a, b string) int { return cmp.Compare(lockNumber(a), lockNumber(b)) })
		st, ok, gone, err := c.ExistsW(ctx, path+"/"+last)
		switch {
		case err != nil:
			return explainTimeout(ctx, err)
		case !ok:
			continue
		case st.EphemeralOwner == 0:
			return fmt.Errorf("%s/%s is in the way, and stays until somebody deletes it: no session owns it", path,
				last)
		case try:
			return errHeld
		}
		select {
		case ev := <-gone:
			if ev.Type == zk.EventSession {
				return c.Err()
			}
		case <-ctx.Done():
			return explainTimeout(ctx, context.Cause(ctx))
		}
	}
}

// explainTimeout returns errHeld instead of err if --wait has expired.
func explainTimeout(ctx context.Context, err error) error {
	if errors.Is(context.Cause(ctx), errHeld) {
		return errHeld
	}
	return err
}

// Contenders returns the holders and the waiters of a lock, in their order.
func Contenders(ctx context.Context, c *tree.Client, path string) ([]Contender, error) {
	names, _, err := c.Children(ctx, path)
	if err != nil {
		return nil, err
	}
	others := []recipes.Part{recipes.PartReader, recipes.PartWriter, recipes.PartCandidate}
	names = slices.DeleteFunc(names, func(n string) bool {
		return lockNumber(n) < 0 && !slices.Contains(others, recipes.PartOf(n))
	})
	slices.SortFunc(names, func(a, b string) int { return cmp.Compare(tree.Sequence(a), tree.Sequence(b)) })
	list, shared := []Contender{}, true
	for some := range slices.Chunk(names, tree.DataBatch) {
		paths := make([]string, len(some))
		for i, name := range some {
			paths[i] = strings.TrimSuffix(path, "/") + "/" + name
		}
		results, err := c.ReadData(ctx, paths)
		if err != nil {
			return nil, err
		}
		for i, r := range results {
			if r.Code == zk.ErrNoNode { // it has just gone
				continue
			}
			reads := recipes.PartOf(some[i]) == recipes.PartReader
			shared = shared && reads
			list = append(list, Contender{
				Holds:   (len(list) == 0 || shared) && r.Stat.EphemeralOwner != 0,
				Since:   r.Stat.Ctime.UTC(),
				Session: r.Stat.EphemeralOwner.String(),
				Data:    strings.ToValidUTF8(string(r.Data), "\uFFFD"),
				Name:    some[i],
			})
		}
	}
	return list, nil
}
