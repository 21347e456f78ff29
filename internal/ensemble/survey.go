// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/state"
)

// condition is what a member says of itself when the leader asks.
type condition struct {
	format uint64        // the newest format of log and snapshot that it knows
	clock  int64         // its wall clock, in milliseconds
	write  time.Duration // what a write to its log has taken lately; 0 if it has made none
	stands bool          // it takes a vote if the leader gives it one
	zone   string        // what fails together with it; "" if it does not say

	heard time.Time // when it answered
}

// Whoever reads it ignores what a later release puts behind.
func appendCondition(b []byte, c condition) []byte {
	b = codec.AppendUvarint(b, c.format)
	b = codec.AppendVarint(b, c.clock)
	b = codec.AppendVarint(b, int64(c.write))
	return codec.AppendString(codec.AppendBool(b, c.stands), c.zone)
}

func readCondition(r *codec.Reader) (condition, error) {
	c := condition{format: r.Uvarint(), clock: r.Varint(), write: time.Duration(r.Varint()), heard: time.Now()}
	if r.Len() > 0 { // earlier releases end here
		c.stands = r.Bool()
	}
	if r.Len() > 0 {
		c.zone = r.String()
	}
	return c, r.Err()
}

func (e *Ensemble) condition() condition {
	return condition{format: state.NewestFormat, clock: e.cfg.Now().UnixMilli(), write: e.pace.recent(), stands: e.cfg.Voters > 0 && !e.cfg.NonVoter, zone: e.cfg.Zone}
}

// surveyEvery is how often a leader asks the others for their condition. At first it asks more often: members of a new
// ensemble begin one after the other.
const (
	surveyEvery = 2 * time.Second
	surveySoon  = 50 * time.Millisecond
)

// attend is what a leader does for the ensemble as a whole, until its leadership ends.
func (l *leadership) attend() {
	for n, wait := 0, surveySoon; l.over.Err() == nil; n, wait = n+1, min(2*wait, surveyEvery) {
		if n%int(strangerEvery/surveyEvery) == 0 {
			l.Spawn(l.lookForStrangers)
		}
		answers := l.survey(l.over)
		l.conditions.Store(&answers)
		l.agree(answers)
		l.steer(answers)
		l.spareDisk(answers)
		l.keepVoters(answers)
		Pause(l.over, wait)
	}
}

// agree raises the format to the newest that every member of the configuration knows, observers too (D35). Whoever has not
// answered may know none but the first, and whoever is being added is asked by itself.
func (l *leadership) agree(answers map[string]condition) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.changing {
		return
	}
	l.feature.Store(max(l.feature.Load(), l.common(answers, "")))
}

// common is the newest format that all members know but one.
func (l *leadership) common(answers map[string]condition, but string) uint64 {
	format := uint64(state.NewestFormat)
	for _, s := range l.configuration() {
		if id := string(s.ID); id != l.cfg.ID && id != but {
			format = min(format, answers[id].format)
		}
	}
	return format
}

// understands refuses a new member that does not know the format which the ensemble has, or is to have: it would stop at the first entry.
func (l *leadership) understands(ctx context.Context, id, addr string, format uint64) error {
	b, _, err := l.net.CallAddr(ctx, addr, kindCondition, nil)
	if err != nil {
		return fmt.Errorf("%w: %q at %s: %w", state.ErrUnavailable, id, addr, err)
	}
	c, err := answeredCondition(readAnswer(b))
	if err != nil {
		return err
	}
	format = max(format, l.feature.Load())
	l.machine.Read(func(st *state.State) { format = max(format, st.Feature) })
	if c.format < format {
		return fmt.Errorf("%w: the ensemble has format %d, and %q knows %d: %w", state.ErrUnimplemented, format, id, c.format, state.ErrFormat)
	}
	return nil
}

// answeredCondition reads an answer. Members of the first release do not know the question: they know format 1, and say
// nothing of clock and disk.
func answeredCondition(r codec.Reader, err error) (condition, error) {
	if err == nil {
		return readCondition(&r)
	}
	if state.CodeOf(err) == state.ErrUnimplemented {
		return condition{format: 1}, nil
	}
	return condition{}, err
}

// survey asks all other members of the ensemble at once, each for a second at most. Whoever does not answer is missing in the
// result.
func (e *Ensemble) survey(ctx context.Context) map[string]condition {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	var mu sync.Mutex
	var all sync.WaitGroup
	answers, away := map[string]condition{}, []byte(nil)
	if e.Leading() {
		away = e.away.Load().append(nil, time.Now())
	}
	for _, id := range e.peers.others() {
		all.Go(func() {
			if c, err := answeredCondition(e.ask(ctx, id, kindCondition, away)); err == nil {
				mu.Lock()
				defer mu.Unlock()
				answers[id] = c
			}
		})
	}
	all.Wait()
	return answers
}
