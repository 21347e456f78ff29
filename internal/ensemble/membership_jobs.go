// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
)

// signalSpread is how much later than this one another instance may be told to stop.
const signalSpread = time.Second

// jobsAnswer is the response to kindJobs.
type jobsAnswer struct {
	stopping    bool
	jobs        wait.JobState
	windingDown bool // only sent if true; earlier releases ignore it
}

// hasSessions reports whether the member's jobs can still be acknowledged.
func (a jobsAnswer) hasSessions() bool { return !a.stopping || a.windingDown }

func appendJobsAnswer(b []byte, a jobsAnswer) []byte {
	b = append(codec.AppendBool(b, a.stopping), byte(a.jobs))
	if a.windingDown {
		b = codec.AppendBool(b, true)
	}
	return b
}

func readJobsAnswer(r *codec.Reader) jobsAnswer {
	return jobsAnswer{r.Bool(), wait.JobState(r.Byte()), r.Len() > 0 && r.Bool()}
}

// WindDown is for a member whose connections will end before it shuts down. It hands over
// the vote, and returns when no job that is finishing needs those connections.
func (m *Membership) WindDown(ctx context.Context, hasDisk bool, own *wait.Workers) {
	n := m.node
	m.windingDown.Store(true)
	defer m.windingDown.Store(false)
	m.SetStopping(true)
	// Those that stop with this member must be known first. They cannot dial each other any
	// more, so a leader among them could not reach the rest.
	if n.life.sleep(ctx, signalSpread) != nil {
		return
	}
	if n.cfg.Voters > 0 {
		handing, cancel := context.WithTimeout(ctx, adminTimeout)
		defer cancel()
		m.handOverVote(handing, m.departure(hasDisk)) // If it fails, Depart tries again and reports that.
	}
	for attempt := 0; own.State() == wait.FinishingJobs; attempt++ {
		if n.life.sleep(ctx, wait.Backoff(attempt)) != nil {
			return
		}
	}
	m.awaitJobs(ctx, slices.DeleteFunc(slices.Clone(m.peers.others()), m.isGone))
}

// awaitJobs keeps a voter whose stop would end the quorum, while one of others finishes
// jobs (D79). It returns those that have not answered in time.
func (m *Membership) awaitJobs(ctx context.Context, others []string) (silent []string) {
	n, began := m.node, time.Now()
	others = slices.Clone(others)
	for attempt := 0; n.isVoter(n.cfg.ID); attempt++ {
		answers, failures := gather(others, func(id string) (jobsAnswer, error) { return m.askForJobs(ctx, id) })
		for id, err := range failures {
			if errors.Is(err, context.DeadlineExceeded) {
				silent = append(silent, id)
			}
		}
		jobs := wait.NoJobs
		for _, a := range answers {
			if a.hasSessions() {
				jobs = max(jobs, a.jobs)
			}
		}
		now, afterStops := m.hasQuorum(answers)
		busy := jobs == wait.FinishingJobs || jobs == wait.RunningJobs && time.Since(began) < signalSpread
		// Once the listeners are closed, only the leader may reach all members, and know of their jobs.
		needed := busy && now || answers[n.leader()].windingDown
		if !needed || afterStops || n.life.sleep(ctx, wait.Backoff(attempt)) != nil {
			break
		}
		others = slices.DeleteFunc(others, func(id string) bool {
			left := m.health.hasLeft(id) && !answers[id].windingDown
			return failures[id] != nil || left || !n.isVoter(id) && answers[id].jobs == wait.NoJobs
		})
	}
	return silent
}

// KeepQuorum keeps a voter whose stop would end the quorum, until ctx is canceled or all
// other members are stopping too (D85).
func (m *Membership) KeepQuorum(ctx context.Context) {
	n := m.node
	for attempt := 0; ctx.Err() == nil && n.isVoter(n.cfg.ID); attempt++ {
		others := slices.DeleteFunc(slices.Clone(m.peers.others()), m.isGone)
		answers, _ := gather(others, func(id string) (jobsAnswer, error) { return m.askForJobs(ctx, id) })
		now, afterStops := m.hasQuorum(answers)
		inUse := slices.ContainsFunc(slices.Collect(maps.Values(answers)), jobsAnswer.hasSessions)
		if !inUse || !now || afterStops || n.life.sleep(ctx, wait.Backoff(attempt)) != nil {
			return
		}
	}
}

// hasQuorum reports whether this voter, which is stopping, and those that have answered are
// a quorum, and whether they still are without those that are stopping.
func (m *Membership) hasQuorum(answers map[string]jobsAnswer) (now, afterStops bool) {
	up, staying := 1, 0
	for id, a := range answers {
		if m.node.isVoter(id) {
			up++
			if !a.stopping {
				staying++
			}
		}
	}
	half := len(m.node.voters()) / 2
	return up > half, staying > half
}

func (m *Membership) askForJobs(ctx context.Context, id string) (jobsAnswer, error) {
	ctx, cancel := m.node.load.WithTimeout(ctx, m.health.timeoutFor(id))
	defer cancel()
	r, err := m.peers.call(ctx, id, kindJobs, nil)
	switch {
	case state.CodeOf(err) == state.ErrUnimplemented: // an earlier release
		return jobsAnswer{}, nil
	case err != nil && ctx.Err() != nil:
		return jobsAnswer{}, context.DeadlineExceeded
	}
	return readJobsAnswer(&r), err
}
