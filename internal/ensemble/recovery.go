// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/state"
	"github.com/zk/zk/internal/wait"
	"github.com/zk/zk/internal/zkerr"
)

const (
	// answerTimeout is how long a member has to answer a call that needs no disk.
	answerTimeout = 3 * time.Second

	// promiseTime is how long a promise keeps other recoveries out. By then the
	// recovery that got the promise has a leader, or has given up.
	promiseTime = 10 * time.Second

	// recoverTimeout bounds the election of a recovery, on disks that take no time.
	recoverTimeout = 30 * time.Second

	// promisesPerElection extends recoverTimeout for slow disks, by that many
	// times as long as the promises have taken.
	promisesPerElection = 8
)

// Recoverer forms a new quorum from the members that still run (D55). A request
// goes to the survivor with the newest log. That one has all survivors promise to
// follow only a new generation, which freezes their logs. It then appends the new
// configuration to its own log, and campaigns.
//
// Invariant: nothing is appended before every survivor has promised, and has shown
// a log that is no newer.
type Recoverer struct {
	node   *node
	peers  *peers
	health *health

	running atomic.Bool  // a request that is no dry run is under way here
	kept    atomic.Int64 // the last zxid before the newest recovery that was applied

	mu      diskLock // guards promise, and is held while one is made
	promise promise  // the newest since this member started
}

type promise struct {
	to   string // the member that carries out the recovery
	term uint64
	at   time.Time
}

// Recover carries out a request, or only plans it.
func (r *Recoverer) Recover(ctx context.Context, op string, q RecoveryRequest) (RecoveryPlan, error) {
	plan, err := r.serve(ctx, q)
	if err == nil {
		return plan, nil
	}
	code := state.CodeOf(err)
	if code == state.ErrSystem { // errors of the network and of ctx have no code of their own
		code = state.ErrUnavailable
	}
	_, unknown := errors.AsType[unknownOutcome](err)
	return RecoveryPlan{}, &zkerr.Error{Op: op, Code: code, MaybeApplied: unknown, Err: err}
}

// unknownOutcome is the error of a recovery that may still succeed.
type unknownOutcome struct{ error }

func (e unknownOutcome) Unwrap() error { return e.error }

// serve lets one request at a time change something. It returns when ctx ends, but
// promises that are under way go on.
func (r *Recoverer) serve(ctx context.Context, q RecoveryRequest) (RecoveryPlan, error) {
	if q.DryRun || ctx.Err() != nil { // such a request changes nothing, so it may run beside another
		return r.route(ctx, q)
	}
	if r.running.Swap(true) {
		return RecoveryPlan{}, errRecovering(r.node.cfg.ID)
	}
	var plan RecoveryPlan
	done := make(chan error, 1)
	if !r.node.life.Spawn(func() {
		var err error
		plan, err = r.route(ctx, q)
		r.running.Store(false)
		done <- err
	}) {
		return RecoveryPlan{}, state.ErrClosed
	}
	select {
	case err := <-done:
		return plan, err
	case <-ctx.Done():
		return RecoveryPlan{}, unknownOutcome{wait.Cause(ctx)}
	}
}

// route takes a request to the survivor with the newest log. Only that one knows
// who the members are. Each step leads to a newer log, so there is no loop.
func (r *Recoverer) route(ctx context.Context, q RecoveryRequest) (RecoveryPlan, error) {
	if r.node.lastIndex() == 0 {
		return RecoveryPlan{}, refusal(state.ErrNotMember, "this instance has no data: ask a member that was ready")
	}
	v, err := r.probe(ctx)
	if err == nil {
		err = v.checkQuorumLost()
	}
	if err != nil {
		return RecoveryPlan{}, err
	}
	if newest := v.survivors[0].id; newest != r.node.cfg.ID {
		return r.forward(ctx, newest, q)
	}
	plan, err := r.plan(v, q)
	if err != nil || q.DryRun {
		return plan, err
	}
	if err := r.carryOut(ctx, v, plan); err != nil {
		return RecoveryPlan{}, err
	}
	plan.Zxid = state.Zxid(r.kept.Load())
	return plan, nil
}

func (r *Recoverer) forward(ctx context.Context, id string, q RecoveryRequest) (RecoveryPlan, error) {
	body, err := r.callWhileItAnswers(ctx, id, kindRecover, appendRecoveryRequest(nil, q))
	if err == nil {
		return readRecoveryPlan(&body)
	}
	switch state.CodeOf(err) {
	case state.ErrSystem, state.ErrUnavailable, state.ErrClosed:
		err = refusal(state.ErrUnavailable, "%q, which has the newest log: %v", id, err)
		if !q.DryRun {
			err = unknownOutcome{err}
		}
	}
	return RecoveryPlan{}, err
}

func (r *Recoverer) handleRecover(ctx context.Context, body *codec.Reader) []byte {
	q := readRecoveryRequest(body)
	if body.Done() != nil || q.MaxTimeout < 0 {
		return response(state.ErrMarshalling, nil)
	}
	plan, err := r.serve(ctx, q)
	return response(err, appendRecoveryPlan(nil, plan))
}

func (r *Recoverer) own() survivor {
	n, stats := r.node, r.health.own()
	s := survivor{
		id: n.cfg.ID, leader: n.servingLeader(), applied: n.zxid(),
		generation: max(n.generation(), n.newestGeneration()),
		zone:       stats.zone, clock: stats.clock, maxTimeout: n.cfg.MaxTimeout.Milliseconds(),
	}
	if n.mayCampaign() && !n.superseded() {
		s.voters = n.voters()
	}
	if n.lastIndex() > 0 {
		s.index, s.lastTerm = n.store.Last()
		s.mayVote = !n.cfg.NonVoter && !stats.stopping
	}
	return s
}

// callWhileItAnswers makes a call that waits for the other member's disk. No timeout
// suits all disks, so it gives up only if that member stops answering.
func (r *Recoverer) callWhileItAnswers(ctx context.Context, id string, kind byte, body []byte) (codec.Reader, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r.node.life.Spawn(func() {
		defer cancel()
		for wait.Sleep(ctx, pollTimeout) {
			if _, err := r.health.probeWithin(ctx, id, answerTimeout); err != nil {
				return
			}
		}
	})
	return r.peers.call(ctx, id, kind, body)
}

// ask makes a call that a survivor responds to, of several members at once.
func (r *Recoverer) ask(
	ctx context.Context, ids []string, kind byte, request []byte,
) (answers map[string]survivor, errs map[string]error) {
	return gather(ids, func(id string) (survivor, error) {
		body, err := r.callWhileItAnswers(ctx, id, kind, request)
		if err != nil {
			return survivor{}, err
		}
		return readSurvivor(&body, id)
	})
}

// probe asks all members of the newest configuration. An instance with a member's
// id but another data directory counts as silent.
func (r *Recoverer) probe(ctx context.Context) (*probeRound, error) {
	n := r.node
	if leader := n.servingLeader(); leader != "" {
		return nil, errLed(n.cfg.ID, leader)
	}
	if err := r.checkSuccessorsStopped(ctx); err != nil {
		return nil, err
	}
	var others, old []string
	for _, s := range n.servers() {
		if id := string(s.ID); id != n.cfg.ID {
			others = append(others, id)
		}
	}
	former := n.formerMembers()
	brief, cancel := r.node.load.WithTimeout(ctx, answerTimeout)
	defer cancel()
	answers, errs := r.ask(brief, slices.Concat(others, former), kindSurvivor, nil)
	// If the calls were cut short here, a missing answer does not mean that a member is lost.
	if err := cmp.Or(n.life.Running(""), wait.Cause(ctx)); err != nil {
		return nil, err
	}
	if err := checkStillLost(former, answers, errs); err != nil {
		return nil, err
	}
	v := &probeRound{survivors: []survivor{r.own()}, gone: former}
	for _, id := range others {
		switch _, runs := errors.AsType[*remoteError](errs[id]); {
		case errs[id] == nil:
			v.survivors = append(v.survivors, answers[id])
		case !runs:
			v.silent = append(v.silent, id)
		case errors.Is(errs[id], state.ErrUnimplemented):
			old = append(old, id)
		default:
			return nil, refusal(state.ErrNoQuorumForConfig,
				"%q is starting or stopping, so try again: %v", id, errs[id])
		}
	}
	if len(old) > 0 {
		return nil, refusal(state.ErrUnimplemented, "%q run an earlier release: %s", old, offlineAdvice)
	}
	v.sort()
	return v, nil
}

// checkSuccessorsStopped refuses to undo a recovery whose members still run. They
// need not be in this member's configuration.
func (r *Recoverer) checkSuccessorsStopped(ctx context.Context) error {
	if !r.node.superseded() {
		return nil
	}
	ctx, cancel := r.node.load.WithTimeout(ctx, answerTimeout)
	defer cancel()
	if found := successors(r.peers.search(ctx, r.peers.addresses(ctx).all())); len(found) > 0 {
		return refusal(state.ErrHasQuorum, "the quorum was recovered without %q, and its members run at %q: "+
			"to undo that and give up their writes, stop them first", r.node.cfg.ID, found)
	}
	return nil
}

// checkStillLost fails if a member is back that an unfinished recovery has left out.
// It may have acknowledged writes since, although its log looks older.
func checkStillLost(ids []string, answers map[string]survivor, errs map[string]error) error {
	var back []string
	for _, id := range ids {
		if answers[id].leader != "" {
			return errLed(id, answers[id].leader)
		}
		if _, runs := errors.AsType[*remoteError](errs[id]); runs || answers[id].index > 0 {
			back = append(back, id)
		}
	}
	if len(back) > 0 {
		return refusal(state.ErrBadArguments, "%q were lost in a recovery that has not finished, but run again, "+
			"and may have later writes: stop the survivors of that recovery to go on from these, "+
			"or stop these to give their writes up", back)
	}
	return nil
}

// carryOut returns once the new quorum has committed its configuration.
func (r *Recoverer) carryOut(ctx context.Context, v *probeRound, plan RecoveryPlan) error {
	term, began := v.nextTerm(Nonce()), time.Now()
	// The promises and the append ignore the caller's context, whose end could
	// leave them half done.
	if err := r.collectPromises(r.node.life.ctx, v, term); err != nil {
		return err
	}
	timeout := recoverTimeout + promisesPerElection*time.Since(began)
	if err := r.appendEntries(v, plan, term); err != nil {
		return unknownOutcome{refusal(state.ErrUnavailable, "appending the new configuration: %v", err)}
	}
	if ctx.Err() != nil { // the disks may have hung for long, and the operator has given up
		return unknownOutcome{wait.Cause(ctx)}
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	deadline, _ := ctx.Deadline()
	r.node.attempt.Store(&attempt{generationOf(term), deadline})
	r.peers.net.TimeoutNow(ctx, nil) // if this fails, raft campaigns by itself
	finished := func(st *state.State) bool { return st.Term > term && !r.node.awaitsRecovery() }
	if err := r.node.await(ctx, finished); err != nil {
		return unknownOutcome{refusal(state.ErrUnavailable, "the voters %q have no leader yet: %v", plan.Voters, err)}
	}
	return nil
}

func errRecovering(id string) error {
	return refusal(state.ErrReconfigInProgress, "%q is recovering the quorum, or was a moment ago", id)
}

// appendEntries begins the generation of a term in this member's log.
func (r *Recoverer) appendEntries(v *probeRound, plan RecoveryPlan, term uint64) error {
	n, self := r.node, v.survivors[0]
	unchanged := func() bool {
		index, lastTerm := n.store.Last()
		return n.generation() == generationOf(term) && index == self.index && lastTerm == self.lastTerm
	}
	entries := r.entries(plan, v.clock(), self.index+1, term)
	// If an earlier attempt has made this member the lone voter, raft keeps
	// starting elections that it may not win. On a slow disk it is always
	// storing the next term, and rejects an append of the present one. So each
	// try names a term further ahead.
	for ahead := uint64(0); ; ahead++ {
		now := n.store.Term() + ahead
		err := r.peers.net.Extend(n.life.ctx, unchanged, now, self.lastTerm, entries...)
		if err == nil || !unchanged() || n.store.Term() <= now {
			return err
		}
	}
}

// collectPromises begins with this member, so that no other has promised if this
// one cannot.
func (r *Recoverer) collectPromises(ctx context.Context, v *probeRound, term uint64) error {
	self := v.survivors[0]
	if err := r.makePromise(ctx, self.id, term); err != nil {
		return err
	}
	var others []string
	for _, s := range v.survivors[1:] {
		others = append(others, s.id)
	}
	answers, errs := r.ask(ctx, others, kindPromise, appendPromisedTerm(nil, term))
	for _, id := range others {
		if errs[id] == nil && compareLogs(answers[id], self) > 0 {
			errs[id] = errors.New("its log has grown")
		}
		if errs[id] != nil {
			return refusal(state.ErrNoQuorumForConfig, "%q has dropped out, so try again: %v", id, errs[id])
		}
	}
	return nil
}

// makePromise takes this member into the generation of a term, permanently.
func (r *Recoverer) makePromise(ctx context.Context, to string, term uint64) error {
	n := r.node
	r.mu.lock()
	defer r.mu.unlock()
	switch last, leader := r.promise, n.servingLeader(); {
	case last.to == to && last.term == term: // a call may arrive twice
		return nil
	case leader != "":
		return errLed(n.cfg.ID, leader)
	case last.to != to && time.Since(last.at) < promiseTime:
		return errRecovering(last.to)
	case n.generation() >= generationOf(term):
		return refusal(state.ErrReconfigInProgress, "%q has taken part in a later recovery", n.cfg.ID)
	}
	if err := r.peers.net.Append(ctx, func() bool { return n.servingLeader() == "" }, term); err != nil {
		if cause := n.life.Failure(); cause != nil {
			return refusal(state.ErrNoQuorumForConfig, "%q has stopped: %v", n.cfg.ID, cause)
		}
		return refusal(state.ErrNoQuorumForConfig, "%q is busy, or has a leader again: %v", n.cfg.ID, err)
	}
	if !n.noteRecoveryBegun(generationOf(term)) {
		return state.ErrClosed
	}
	r.promise = promise{to, term, time.Now()}
	return nil
}

func appendPromisedTerm(b []byte, term uint64) []byte { return codec.AppendUvarint(b, term) }
func readPromisedTerm(r *codec.Reader) uint64         { return r.Uvarint() }

func (r *Recoverer) handlePromise(ctx context.Context, from string, body *codec.Reader) []byte {
	term := readPromisedTerm(body)
	if body.Done() != nil {
		return response(state.ErrMarshalling, nil)
	}
	err := r.makePromise(ctx, from, term)
	return response(err, appendSurvivor(nil, r.own()))
}

// entries returns the first two entries of a generation. The epoch comes first, so
// that no log has the new voters without it.
func (r *Recoverer) entries(plan RecoveryPlan, clock int64, index, term uint64) []*raft.Log {
	var config raft.Configuration
	for _, s := range r.node.servers() {
		s.Suffrage = raft.Nonvoter
		if slices.Contains(plan.Voters, string(s.ID)) {
			s.Suffrage = raft.Voter
		}
		if !slices.Contains(plan.Lost, string(s.ID)) {
			config.Servers = append(config.Servers, s)
		}
	}
	epoch := state.Epoch{Recovery: &state.Recovery{Clock: clock, Lease: plan.Wait.Milliseconds(), Lost: plan.Lost}}
	// The next leader moves the time on, so that the outage ages no znode (D19).
	stamp := state.Stamp{Now: r.node.newestStamp(), Format: state.FormatRecovery}
	return []*raft.Log{
		{
			Index: index, Term: term, Type: raft.LogCommand,
			Data: state.AppendEpoch(nil, &epoch), Extensions: state.AppendStamp(nil, stamp),
		},
		{Index: index + 1, Term: term, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(config)},
	}
}

// applying runs before the state applies a recovery, which is in the entry at index.
func (r *Recoverer) applying(recovery *state.Recovery, index uint64) {
	n := r.node
	n.machine.Read(func(st *state.State) {
		// An earlier attempt that never had a leader has left its epoch in the
		// log, and that has taken a new zxid. The lost writes come before it,
		// so kept stays as that attempt has set it.
		if isElected(st.Term) || r.kept.Load() == 0 {
			r.kept.Store(int64(st.Zxid))
		}
	})
	r.peers.noteLeftOut(recovery.Lost)
	if index > n.lastAtStart {
		n.log.Warn("quorum recovered: all sessions end, and later writes of the lost voters are gone",
			"zxid", state.Zxid(r.kept.Load()), "lost", recovery.Lost,
			"wait", time.Duration(recovery.Lease)*time.Millisecond)
	}
}
