// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/layout"
	"github.com/zk/zk/internal/zkpath"
)

const (
	// cronSettle is how long the highest possible rank watches a leader before it
	// takes over. Lower ranks wait for up to twice as long, so the best goes first.
	cronSettle = 3 * time.Second

	// cronMargin is enough time before a tick for a takeover.
	cronMargin = 5 * time.Second

	// cronProbation is how long an instance leaves a job to the others after it
	// has lost its lease as the leader. Each such loss stalls the job.
	cronProbation = 5 * time.Minute

	cronRankPrefix = "rank "
)

// isCronRank reports whether a candidate's value is a rank. Older releases have
// none, and know nothing of takeovers or of cronControl.
func isCronRank(value string) bool {
	digits, ok := strings.CutPrefix(value, cronRankPrefix)
	return ok && layout.IsHex(digits, 16)
}

// cronChallenger spreads jobs over the instances. An election alone would give
// them all to the oldest. So each call of Run draws a random rank, and takes
// the job from a leader with a lower one.
//
// The challenger makes that move, not the leader. So no job is ever handed to
// an instance that has crashed or is frozen.
type cronChallenger struct {
	cron   *Cron
	log    *slog.Logger
	rank   string // the candidate's value; ranks compare as strings
	settle time.Duration
	lostAt atomic.Pointer[time.Time] // when it last lost its lease as the leader
}

func newCronChallenger(c *Cron, log *slog.Logger) *cronChallenger {
	n := rand.Uint64()
	return &cronChallenger{
		cron: c, log: log, rank: fmt.Sprintf("%s%016x", cronRankPrefix, n),
		settle: 2*cronSettle - time.Duration(float64(cronSettle)*float64(n)/(1<<64)),
	}
}

// noteEnd records how a leadership of this instance has ended.
func (c *cronChallenger) noteEnd(h *Held) {
	if err := h.Err(); errors.Is(err, ErrLost) && !noNode(err) {
		c.lostAt.Store(new(time.Now()))
	}
}

// run challenges leaders until ctx is done. The job does not depend on it, so
// no error ends it.
func (c *cronChallenger) run(ctx context.Context) {
	for ctx.Err() == nil {
		err := eachSession(ctx, c.cron.Session, "cron", c.cron.Path, func(s *zk.Session) error {
			return c.challenge(ctx, s)
		})
		if err != nil && ctx.Err() == nil {
			c.log.Debug("cron takeover failed", "err", err)
			awaitWakeup(ctx, wakeup{after: cronRecheck}, ctx.Done())
		}
	}
}

// challenge tries once to take over from the present leader. If the leader has
// no rank, or not a lower one, it waits for a change of leader instead.
func (c *cronChallenger) challenge(ctx context.Context, s *zk.Session) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	leader, changed, err := c.cron.election().firstW(ctx, s)
	if err != nil {
		return err
	}
	if !isCronRank(leader.Data) || leader.Data >= c.rank {
		return awaitWakeup(ctx, wakeup{}, changed.events)
	}
	settled := time.NewTimer(c.settle)
	defer settled.Stop()
	select {
	case <-changed.events: // the leader has changed, or ctx has ended
		return nil
	case <-settled.C:
	}
	if at := c.lostAt.Load(); at != nil {
		if left := cronProbation - time.Since(*at); left > 0 {
			return awaitWakeup(ctx, wakeup{after: left}, changed.events)
		}
	}
	status, err := c.awaitIdle(ctx, s)
	if err != nil {
		return err
	}
	return c.takeOver(ctx, s, leader, status)
}

// awaitIdle waits until the job is between two runs, and returns the znode of
// its status.
func (c *cronChallenger) awaitIdle(ctx context.Context, s *zk.Session) (zk.Znode, error) {
	w, err := s.Watch(ctx, zkpath.Join(c.cron.Path, layout.CronStatus), zk.WatchNode)
	if err != nil {
		return zk.Znode{}, err
	}
	defer w.Close()
	for {
		status, z, err := readCronStatus(ctx, s, c.cron.Path)
		if err != nil || z.Stat.Czxid != 0 && status.idle(s.Now()) {
			return z, err
		}
		// The timer is needed because a pause changes only the control's znode,
		// which is not watched here.
		if err := awaitWakeup(ctx, wakeup{after: cronRecheck}, w.Events()); err != nil {
			return z, err
		}
	}
}

// idle reports whether the job can move to another instance without delaying a
// run. A frequent job can move in the first half of the time between two runs.
func (s *CronStatus) idle(now time.Time) bool {
	margin := min(max(now.Sub(s.Finished), 0), cronMargin)
	return !s.unfinished() && !s.due(now.Add(margin))
}

// takeOver makes this instance the leader, by deleting the candidates before it.
// Those campaign again. It does nothing if the leader or the status has changed,
// and the deposed leader's writes are fenced. So it interrupts no run.
func (c *cronChallenger) takeOver(ctx context.Context, s *zk.Session, leader, status zk.Znode) error {
	runners, err := c.cron.runners(ctx, s)
	own := slices.IndexFunc(runners, func(r Contender) bool { return string(r.Data) == c.rank })
	if err != nil || own < 0 || runners[0].Path != leader.Path {
		return err
	}
	ops := unchangedOps(status.Path, zk.Token(status.Stat.Czxid), status.Stat.Version)
	ops = append(ops, zk.OpCheckCreated(runners[own].Path, runners[own].Token))
	// Delete the last candidate first, so that each learns of its own deletion
	// before that of its predecessor.
	for _, r := range slices.Backward(runners[:own]) {
		ops = append(ops, zk.OpDelete(r.Path, zk.AnyVersion))
	}
	if _, err = s.Txn(ctx, ops...); isConflict(err) || noNode(err) {
		return nil
	}
	return err
}
