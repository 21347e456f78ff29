// SPDX-License-Identifier: Apache-2.0

package lock

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/tree"
	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/zkpath"
)

// Contender is a session that holds a lock or waits for it.
type Contender struct {
	Holds   bool      `json:"holds"`
	Since   time.Time `json:"since"`
	Session string    `json:"session"`
	Data    string    `json:"data"`
	Name    string    `json:"name"`
}

// lockNumber returns the place of a contender for a lock, from its name. It is
// -1 for other znodes.
func lockNumber(name string) int64 {
	prefix, n := cutNumber(name)
	if !strings.HasSuffix(prefix, "lock-") && !layout.Lock.Contends(name) {
		return -1
	}
	return n
}

// sortKey orders the list of contenders. Names with too few digits for a
// sequence number come first.
func sortKey(name string) int64 {
	if _, ok := zkpath.Sequence(name); !ok {
		return -1
	}
	_, n := cutNumber(name)
	return n
}

// cutNumber splits a name before its last digits. n is -1 if they are no number.
func cutNumber(name string) (prefix string, n int64) {
	prefix = strings.TrimRight(name, "0123456789")
	n, err := strconv.ParseInt(name[len(prefix):], 10, 64)
	if err != nil {
		return prefix, -1
	}
	return prefix, n
}

// Contenders returns the holders and the waiters of a lock, in their order.
func Contenders(ctx context.Context, c *tree.Client, path string) ([]Contender, error) {
	names, _, err := c.Children(ctx, path)
	if err != nil {
		return nil, err
	}
	names = slices.DeleteFunc(names, func(n string) bool {
		return lockNumber(n) < 0 && !layout.Read.Contends(n) && !layout.Write.Contends(n) && !layout.Latch.Contends(n)
	})
	slices.SortFunc(names, func(a, b string) int { return cmp.Compare(sortKey(a), sortKey(b)) })
	list := []Contender{}
	for some := range slices.Chunk(names, tree.DataBatch) {
		paths := make([]string, len(some))
		for i, name := range some {
			paths[i] = zkpath.Join(path, name)
		}
		results, err := c.ReadData(ctx, paths)
		if err != nil {
			return nil, err
		}
		for i, r := range results {
			if r.Code == zk.ErrNoNode { // it has just gone
				continue
			}
			list = append(list, Contender{
				Holds:   r.Stat.EphemeralOwner != 0, // a stray blocks the lock, but nobody holds it
				Since:   r.Stat.Ctime.UTC(),
				Session: r.Stat.EphemeralOwner.String(),
				Data:    strings.ToValidUTF8(string(r.Data), "\uFFFD"),
				Name:    some[i],
			})
		}
	}
	for i := layout.Holders(list, func(c Contender) string { return c.Name }); i < len(list); i++ {
		list[i].Holds = false
	}
	return list, nil
}
