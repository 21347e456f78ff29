// SPDX-License-Identifier: Apache-2.0

package takeover

import (
	"context"
	"fmt"

	"github.com/zk/zk/cmd/zkctl/internal/zkdata"
)

// This file implements the end of a takeover. Copying ZooKeeper's files takes
// time, and an operator may restart ZooKeeper in the meantime, which makes the
// copy outdated. To detect this, every member reports a second time how new its
// ZooKeeper files are, and no member serves before all have done so.
//
// A member refuses to start if ZooKeeper has written to the files after that
// second report, because the other members rely on the report.

// askAgain starts the second round of offers, in which the members report again
// how new their ZooKeeper files are. It is called once this member has verified
// its copy.
func (g *Gate) askAgain(ctx context.Context, s sight) error {
	s.Phase, s.Copied = offering, true
	s.Offers = map[string]*offer{g.Member.ID(): g.ownOffer()}
	return s.store(ctx, g.Member)
}

// finish marks the takeover as done, which lets all members serve. It is called
// on the member that made the copy, once the second round of offers has shown
// that no member has newer files.
func (g *Gate) finish(ctx context.Context, s sight) error {
	lastLog := zkdata.NewestLog(g.Dirs)
	if _, err := g.read(); err != nil {
		return fmt.Errorf("verifying the copy of ZooKeeper's znodes: %w", err)
	}
	if err := g.promise(vouched, lastLog); err != nil {
		return err
	}
	s.Phase, s.Oldest = done, *g.verified
	return s.store(ctx, g.Member)
}

// promise is the step that records on disk that the ensemble replaces this
// member's ZooKeeper files. A later start uses that information to detect
// whether ZooKeeper has written to the files since. It is stored in two places:
// the [Memo] in the member's data directory, and the marker file next to
// ZooKeeper's files.
//
// The argument format selects the memo's text. Pass the constant "vouched" if
// the member is still waiting, or "tookOver" if it has finished waiting.
// lastLog is the zxid in the name of ZooKeeper's newest log file.
func (g *Gate) promise(format string, lastLog int64) error {
	if err := g.Memo.write(fmt.Sprintf(format, lastLog)); err != nil {
		return err
	}
	if err := g.Memo.mark(g.Dirs, g.position); err != nil {
		g.Log.Warn(err.Error())
	}
	return nil
}

// leave is the last step of Pass, once the ensemble may serve. It records in
// the memo that this member has finished waiting. It fails if ZooKeeper has
// written to this member's files since the copy was made.
func (g *Gate) leave(s sight) error {
	if g.Dirs == nil {
		return g.Memo.write("")
	}
	lastLog := zkdata.NewestLog(g.Dirs)
	if copied := s.Offers[s.From]; copied != nil && !g.Memo.waived {
		resumed, err := g.wroteAfter(copied.Epoch, lastLog)
		if err == nil && resumed {
			err = g.Memo.write(overtaken)
		}
		if err != nil {
			return err
		}
	}
	if err := g.Memo.Check(g.Dirs); err != nil {
		return err
	}
	return g.promise(tookOver, lastLog)
}

// wroteAfter reports whether this member's ZooKeeper files contain a write from
// an epoch later than the given one. A member that has missed the takeover uses
// it to detect that ZooKeeper has run again since the copy.
//
// Additional writes in the same epoch do not prove that, because they are
// normal on a ZooKeeper leader whose followers were stopped first.
func (g *Gate) wroteAfter(epoch, lastLog int64) (bool, error) {
	// Decide from the log file's name if possible. Reading the files takes
	// time, during which this member's vote would let the other members serve.
	if lastLog>>32 > epoch {
		return true, nil
	}
	// ZooKeeper's file currentEpoch shows whether ZooKeeper has reached an
	// epoch later than the argument epoch. If it has not, return without
	// reading ZooKeeper's snapshots and logs. Those files are no longer needed,
	// so damage in them should not stop the member.
	if current, _ := zkdata.ReadEpoch(g.Dirs); current <= epoch {
		return false, nil
	}
	files, _, err := g.load()
	if err != nil {
		return false, fmt.Errorf("ZooKeeper's files: %w", err)
	}
	return int64(files.Position().Zxid) > (epoch+1)<<32, nil
}
