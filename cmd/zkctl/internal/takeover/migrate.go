// SPDX-License-Identifier: Apache-2.0

package takeover

import (
	"context"
	"errors"
	"fmt"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/tree"
	"github.com/zk/zk/cmd/zkctl/internal/zkdata"
)

// fetch reads the record through a session. It is zero if the session cannot see
// one.
func fetch(ctx context.Context, c *tree.Client) (s sight, err error) {
	if c.Chroot != "" {
		return s, nil
	}
	ctx, cancel := context.WithTimeout(ctx, c.RequestTimeout)
	defer cancel()
	data, stat, err := c.Get(ctx, recordPath)
	if errors.Is(err, zk.ErrNoNode) || errors.Is(err, zk.ErrNoAuth) {
		err = nil
	}
	return sight{record: parseRecord(data), stat: stat}, err
}

// Copied reports whether c's ensemble has taken over from the ZooKeeper that
// the files belong to, and up to which zxid. Copying them again would undo what
// clients have written since.
func Copied(ctx context.Context, c *tree.Client, files *zkdata.Tree) (upTo zk.Zxid, ok bool, err error) {
	s, err := fetch(ctx, c)
	if p := s.Offers[s.From]; p != nil && files.Has(s.Oldest) {
		return p.Zxid, true, nil
	}
	return 0, false, err
}

// AwaitsMigration reports whether c's ensemble serves no client until Finish is
// called for a copy from a running ZooKeeper.
func AwaitsMigration(ctx context.Context, c *tree.Client) (bool, error) {
	s, err := fetch(ctx, c)
	return s.Phase == migrating, err
}

// FinishByHand returns the arguments of zkctl that do what Finish does.
func FinishByHand() string {
	return fmt.Sprintf("set %s '%s'", recordPath, record{Phase: done}.bytes())
}

// Finish lets the members serve that wait for a migration, or for offers. Call
// it once a migration of the whole tree is verified.
func Finish(ctx context.Context, c *tree.Client) error {
	for {
		s, err := fetch(ctx, c)
		if err != nil || s.Phase != offering && s.Phase != migrating {
			return err
		}
		err = c.WithTimeout(ctx, func(ctx context.Context) error {
			_, err := c.Set(ctx, recordPath, record{Phase: done}.bytes(), s.stat.Version)
			return err
		})
		if !errors.Is(err, zk.ErrBadVersion) {
			return err
		}
	}
}
