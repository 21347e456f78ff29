// SPDX-License-Identifier: Apache-2.0

package lock

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/tree"
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/util/zkpath"
)

// Contender is a session that holds a lock or waits for it.
type Contender struct {
	Holds   bool      `json:"holds"`
	Since   time.Time `json:"since"`
	Session string    `json:"session"`
	Data    string    `json:"data"`
	Name    string    `json:"name"`
}

// Contenders returns the holders and the waiters of the lock at path, in the
// order of the wait queue.
func Contenders(ctx context.Context, c *tree.Client, path string) ([]Contender, error) {
	names, _, err := c.Children(ctx, path)
	if err != nil {
		return nil, err
	}
	names = slices.DeleteFunc(names, func(name string) bool { return !layout.Queued(name) })
	layout.SortQueue(names)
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
			if r.Code == zk.ErrNoNode { // the znode was deleted after it was listed
				continue
			}
			list = append(list, Contender{
				Holds:   r.Stat.EphemeralOwner != 0, // a non-ephemeral znode blocks the lock, but is not a holder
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
