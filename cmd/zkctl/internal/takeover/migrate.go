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

// fetch reads the takeover record through a client's session. It returns the
// zero record if there is none, or if a chroot or an ACL hides it from the
// session.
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

// Copied reports whether the ensemble that c is connected to has already taken
// over from the ZooKeeper that files belong to, and if so, up to which zxid. In
// that case, copying the files again would undo what clients have written
// since.
func Copied(ctx context.Context, c *tree.Client, files *zkdata.Tree) (upTo zk.Zxid, ok bool, err error) {
	s, err := fetch(ctx, c)
	if p := s.Offers[s.From]; p != nil && files.Has(s.Oldest) {
		return p.Zxid, true, nil
	}
	return 0, false, err
}

// AwaitsMigration reports whether the ensemble that c is connected to is
// waiting for a migration from a running ZooKeeper. Such an ensemble serves no
// clients until [Finish] is called.
func AwaitsMigration(ctx context.Context, c *tree.Client) (bool, error) {
	s, err := fetch(ctx, c)
	return s.Phase == migrating, err
}

// FinishByHand returns the arguments for a zkctl command with which an operator
// can get the same effect as [Finish].
func FinishByHand() string {
	return fmt.Sprintf("set %s '%s'", recordPath, record{Phase: done}.bytes())
}

// Finish lets the members start serving clients, if they are waiting for a
// migration or for each other's ZooKeeper files. Otherwise it does nothing.
// Call it once a migration of the whole tree has been verified.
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
