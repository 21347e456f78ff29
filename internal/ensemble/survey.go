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

	stopping bool          // it shuts down
	delay    time.Duration // how long its goroutines wait for a processor

	heard time.Time // when it answered
}

// Whoever reads it ignores what a later release puts behind.
func appendCondition(b []byte, c condition) []byte {
	b = codec.AppendUvarint(b, c.format)
	b = codec.AppendVarint(b, c.clock)
	b = codec.AppendVarint(b, int64(c.write))
	b = codec.AppendString(codec.AppendBool(b, c.stands), c.zone)
	return codec.AppendVarint(codec.AppendBool(b, c.stopping), int64(c.delay))
}

func readCondition(r *codec.Reader) (condition, error) {
	c := condition{format: r.Uvarint(), clock: r.Varint(), write: time.Duration(r.Varint()), heard: time.Now()}
	if r.Len() > 0 { // earlier releases end here
		c.stands = r.Bool()
	}
	if r.Len() > 0 {
		c.zone = r.String()
	}
	if r.Len() > 0 {
		c.stopping, c.delay = r.Bool(), time.Duration(r.Varint())
	}
	return c, r.Err()
}

func (e *Ensemble) condition() condition {
	stopping := e.stopping.Load()
	return condition{
		format: state.NewestFormat, clock: e.cfg.Now().UnixMilli(), write: e.pace.recent(), zone: e.cfg.Zone,
		stands: e.cfg.Voters > 0 && !e.cfg.NonVoter && !stopping, stopping: stopping, delay: e.load.latest(),
	}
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
		answers := l.survey(l.over)
		if l.conditions.Store(&answers); n == 0 {
			l.Spawn(l.watchRivals)
		}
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
	answers, _ := e.poll(ctx)
	return answers
}

// poll is survey, and also returns why the others have not answered.
func (e *Ensemble) poll(ctx context.Context) (answers map[string]condition, failures map[string]error) {
	var mu sync.Mutex
	var all sync.WaitGroup
	answers, failures = map[string]condition{}, map[string]error{}
	for _, id := range e.peers.others() {
		all.Go(func() {
			c, err := e.reach(ctx, id)
			mu.Lock()
			defer mu.Unlock()
			if err == nil {
				answers[id] = c
			} else {
				failures[id] = err
			}
		})
	}
	all.Wait()
	return answers, failures
}

// reach asks one member for its condition. A leader sends along what the next
// leader has to know. On a busy host the answer gets more time to be read.
func (e *Ensemble) reach(ctx context.Context, id string) (condition, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second+min(4*e.load.latest(), 4*time.Second))
	defer cancel()
	var news []byte
	if away, rival := e.away.Load(), e.Outnumbered(); e.Leading() && (away != nil && len(away.last) > 0 || rival != "") {
		news = codec.AppendString(away.append(nil, time.Now()), rival)
	}
	return answeredCondition(e.ask(ctx, id, kindCondition, news))
}

// hearLeader takes over what the leader sends along with a health poll. Earlier
// releases send less, or nothing.
func (e *Ensemble) hearLeader(r *codec.Reader) {
	e.away.Store(readAbsence(r, time.Now()))
	rival := r.String()
	e.rival.Store(&rival)
}
