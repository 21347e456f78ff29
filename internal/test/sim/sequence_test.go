// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/zk/zk"
)

// advanceSequences raises a counter while leaders change. No number
// is given out twice, or below one that the counter was advanced to (DM-135).
func (e *memberRun) advanceSequences() error {
	random := rand.New(rand.NewPCG(e.seed, 8))
	last := ""
	for round := range int64(4) {
		next := round * 100_000_000
		var z zk.Znode
		e.anywhere(random, func(ctx context.Context, s *zk.Session) error {
			_, err := s.Txn(ctx, zk.OpCreate("/advanced/", nil, zk.Sequential|zk.Parents),
				zk.OpAdvanceSequence("/advanced", next))
			return err
		})
		l, err := e.leader()
		if err == nil {
			err = e.pause(l, 3*time.Second, time.Second)
		}
		if err != nil {
			return err
		}
		e.anywhere(random, func(ctx context.Context, s *zk.Session) (err error) {
			z, err = s.Create(ctx, "/advanced/", nil, zk.Sequential)
			return err
		})
		if z.Path <= last || z.Path < fmt.Sprintf("/advanced/%010d", next) {
			return fmt.Errorf("%q follows %q, with the counter advanced to %d", z.Path, last, next)
		}
		last = z.Path
	}
	return nil
}
