// SPDX-License-Identifier: Apache-2.0

package recipes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/util/wait"
	"github.com/zk/zk/internal/util/zkpath"
	"github.com/zk/zk/recipes/internal/call"
	"github.com/zk/zk/recipes/internal/cas"
	"github.com/zk/zk/recipes/internal/clock"
	"github.com/zk/zk/recipes/internal/fault"
	"github.com/zk/zk/recipes/internal/subtree"
)

// TwoPhase implements two-phase commit, in which several participants, called
// sites, agree to carry out a request either all together or not at all. A
// proposal is committed if every site votes for it in time. It is aborted if a
// site votes against it, or if a caller of [Proposal.Decision] finds that a
// vote is still missing after the Timeout.
//
// A coordinator makes a proposal and waits for the decision:
//
//	transfers := recipes.NewTwoPhase(m, "/app/transfers")
//	p, err := transfers.Propose(ctx, "transfer-17", request, "site-a", "site-b")
//	if err != nil {
//		return err
//	}
//	committed, err := p.Decision(ctx)
//
// Each site receives its proposals from [TwoPhase.Proposals], calls
// [Proposal.Vote], and then acts on the result of [Proposal.Decision]. Unlike
// the two-phase commit on ZooKeeper's recipes page, TwoPhase does not block if
// the coordinator crashes, because every participant can write the decision.
//
// # Crashes and restores
//
// A site that has voted to commit is bound by its vote until it learns the
// decision, whatever fails in the meantime. It should therefore save to disk
// what it needs to carry out the request, and call Proposals again after a
// restart. A decision to commit means that all sites have promised to carry out
// the request, not that they have done so.
//
// Restoring a backup of the tree undoes the decisions that were made after the
// backup.
//
// # Cost
//
// Propose and Forget cost one write each. Each site makes two writes: one to
// announce that it is alive, and one to vote.
//
// Recording the decision usually needs no write of its own, because it is part
// of the write for the last vote, or for a vote to abort. If the last votes are
// cast at the same moment, the decision costs one separate write. If the
// Timeout passes without a decision, each caller that is waiting in Decision
// makes one write to record it.
//
// Waiting for the decision uses one local watch, on the decision's znode only,
// and sends no message. The decision wakes each waiter once.
//
// The Proposals method sets one local watch. [zk.Stats] counts that watch as
// two, because it covers both data and children. Whenever a proposal is added,
// the method lists all stored proposals again with a local read. To keep that
// cheap, call [Proposal.Forget] on proposals that are finished.
//
// # Znodes
//
// A proposal consists of the following znodes, which are persistent except for
// the last one:
//
//   - PATH/ID holds the request.
//   - PATH/ID/SITE holds the site's vote. It is empty at first, and then
//     "commit" or "abort".
//   - PATH/ID/decision holds the number of sites at first, and then "commit" or
//     "abort".
//   - PATH/ID/SITE/alive is ephemeral, and exists for as long as the site's
//     session does.
//
// Propose creates a proposal's znodes in one transaction, so they all have the
// same creation zxid. If someone deletes one of these znodes and creates it
// again, the new znode has a different zxid, and does not count as part of the
// proposal.
//
// Any program that speaks ZooKeeper's protocol can vote, by setting the data of
// its site's znode with an expected version of 0.
type TwoPhase struct {
	_ noCopy

	Session zk.SessionSource
	Path    string

	// Timeout is how long the sites have to vote after Propose, as measured by
	// the ensemble's clock (see [zk.Session.Now]). Zero means one minute.
	//
	// The Timeout is not stored with the proposal. If processes with different
	// Timeouts wait for the same decision, the shortest Timeout takes effect.
	//
	// Only Proposal.Decision enforces the Timeout, so a late vote still
	// counts if the proposal has not been decided yet.
	Timeout time.Duration
}

// NewTwoPhase returns a TwoPhase that keeps its proposals under the given path.
func NewTwoPhase(src zk.SessionSource, path string) *TwoPhase {
	return &TwoPhase{Session: src, Path: path}
}

var (
	// ErrDecided means that a vote came too late, because the proposal had
	// already been decided without it. Call Proposal.Decision to learn the
	// decision.
	ErrDecided = errors.New("recipes: already decided")

	// ErrVoted means that the site has already cast the opposite vote. A vote
	// cannot be changed.
	ErrVoted = errors.New("recipes: already voted differently")

	// ErrUndecided is returned by Proposal.Forget if the proposal has not
	// been decided yet.
	ErrUndecided = errors.New("recipes: not decided yet")
)

const (
	decisionName       = "decision"
	aliveName          = "alive"
	commitVote         = "commit"
	abortVote          = "abort"
	defaultVoteTimeout = time.Minute
	maxSites           = 500 // limited because a decision is one transaction, with two guards for each site
)

var errVote = errors.New("neither commit nor abort")

// Proposal is one request on which the sites of a [TwoPhase] vote. Its methods
// are safe for concurrent use, and do not depend on the session through which
// the Proposal was obtained.
type Proposal struct {
	_ noCopy

	of      *TwoPhase
	id      string
	path    string
	site    string // "" if the caller is not a site, and so cannot vote
	token   zk.Token
	request string
	made    time.Time // when the proposal was made, in the ensemble's time
}

// Site describes the state of one participant of a [Proposal].
type Site struct {
	Name  string
	Voted bool
	Vote  bool  // true if the site has voted to commit
	Alive bool  // the session on which the site received the proposal is still alive
	Err   error // a *DecodeError if the vote cannot be decoded, which counts as a vote to abort
}

// find returns the session for a call, and checks Timeout.
func (t *TwoPhase) find(ctx context.Context, op string) (*zk.Session, error) {
	s, err := call.Session(ctx, t.Session, op, t.Path)
	if err == nil && t.Timeout < 0 {
		err = fault.BadArgument(op, t.Path, "the timeout is negative")
	}
	return s, err
}

// named returns an error unless name is valid as a proposal's ID or a site's
// name.
func (t *TwoPhase) named(op, name string) error {
	if name == "" || name == decisionName || strings.Contains(name, "/") {
		return fault.BadArgument(op, t.Path, fmt.Sprintf("%q is not a valid proposal or site name", name))
	}
	return zk.ValidPath(zkpath.Join(t.Path, name))
}

// Propose creates a proposal that asks the named sites to vote on request.
// There must be between 1 and 500 sites, and id must not be in use below Path.
//
// If a proposal with this ID exists, Propose returns [zk.ErrNodeExists], and
// you can get that proposal from [TwoPhase.Find]. Propose can also return the
// usual write errors. After an error, check [zk.MaybeApplied]. If it returns
// true, the proposal may have been created anyway. If it returns false, this
// call created nothing.
func (t *TwoPhase) Propose(ctx context.Context, id string, request []byte, sites ...string) (*Proposal, error) {
	if _, err := t.find(ctx, "propose"); err != nil {
		return nil, err
	}
	if len(sites) == 0 || len(sites) > maxSites {
		return nil, fault.BadArgument("propose", t.Path, "a proposal needs 1 to 500 sites")
	}
	if err := t.named("propose", id); err != nil {
		return nil, err
	}
	path := zkpath.Join(t.Path, id)
	steps := []zk.Op{
		zk.OpCreate(path, request, zk.Persistent|zk.Parents),
		zk.OpCreate(zkpath.Join(path, decisionName), strconv.AppendInt(nil, int64(len(sites)), 10), zk.Persistent),
	}
	// A proposal could be small enough to create, but too large for the later
	// transaction that writes its decision. Such a proposal should be rejected
	// now. The OpCheck operations therefore pad this transaction to the size of
	// the later one, and have no other purpose.
	steps = append(steps, zk.OpCheck(zkpath.Join(path, decisionName), 0))
	for i, site := range sites {
		if err := t.named("propose", site); err != nil {
			return nil, err
		}
		if slices.Contains(sites[:i], site) {
			return nil, fault.BadArgument("propose", t.Path, fmt.Sprintf("%q is named twice", site))
		}
		vote := zkpath.Join(path, site)
		steps = append(steps, zk.OpCreate(vote, []byte{}, zk.Persistent), zk.OpCheck(vote, 0))
	}
	z := zk.Znode{Path: path, Data: string(request)}
	err := call.OnSession(ctx, t.Session, "propose", path, func(s *zk.Session) error {
		results, err := s.Txn(ctx, steps...)
		if err == nil {
			z.Stat = results[0].Stat
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return t.proposal(id, "", z), nil
}

func (t *TwoPhase) proposal(id, site string, z zk.Znode) *Proposal {
	return &Proposal{
		of:      t,
		id:      id,
		path:    z.Path,
		site:    site,
		token:   zk.Token(z.Stat.Czxid),
		request: z.Data,
		made:    z.Stat.Ctime,
	}
}

// Find returns an existing proposal for a caller that does not vote, such as a
// coordinator that has restarted. It returns [zk.ErrNoNode] if there is no
// proposal with this ID.
func (t *TwoPhase) Find(ctx context.Context, id string) (*Proposal, error) {
	s, err := t.find(ctx, "find proposal")
	if err == nil {
		err = t.named("find proposal", id)
	}
	if err != nil {
		return nil, err
	}
	z := zk.Znode{Path: zkpath.Join(t.Path, id)}
	if z.Data, z.Stat, err = s.GetString(ctx, z.Path, zk.Linearizable); err != nil {
		return nil, fault.PreferContextError(ctx, err)
	}
	return t.proposal(id, "", z), nil
}

// Proposals yields each proposal that names the given site, once and in the
// order in which the proposals were made. It begins with the existing
// proposals, and then waits for new ones. Existing proposals are yielded even
// if they are already decided, because the site may have stopped before it
// could carry them out. If [Proposal.Forget] deletes such a proposal while the
// site is handling it again, [Proposal.Vote] and [Proposal.Decision] return
// [ErrBroken]. The site should then continue with the next proposal.
//
// Before Proposals yields an undecided proposal, it records that the site has
// received the proposal. [Proposal.Sites] then reports the site as Alive for as
// long as the site's session lasts.
//
// The iteration ends when ctx is done, or when a read or a write fails, with
// these exceptions:
//
//   - If the tree is full, or a quota or a session's limit is reached,
//     Proposals waits and tries again.
//   - If the session ends, and TwoPhase.Session is a [*zk.Member], Proposals
//     continues on a new session. If that field is a [*zk.Session], the
//     iteration ends.
//   - If an ACL denies the session access while Proposals is waiting for new
//     proposals, Proposals logs a warning and keeps waiting.
func (t *TwoPhase) Proposals(ctx context.Context, site string) iter.Seq2[*Proposal, error] {
	return func(yield func(*Proposal, error) bool) {
		_, err := t.find(ctx, "proposals")
		if err == nil {
			err = t.named("proposals", site)
		}
		if err != nil {
			yield(nil, err)
			return
		}
		yielded, stopped := map[string]zk.Token{}, false
		err = call.KeepFollowing(ctx, t.Session, "proposals", t.Path, func(s *zk.Session) error {
			known := map[string]zk.Token{} // the proposals that this session has seen
			for _, err := range call.LogLockouts(s, t.Path, s.WatchChildren(ctx, t.Path)) {
				if err != nil {
					return err
				}
				list, err := t.list(ctx, s, site, known)
				if err != nil {
					return err
				}
				for _, p := range list {
					if err := p.markAlive(ctx, s); err != nil {
						return call.Repeatable(err)
					}
					known[p.id] = p.token
					if yielded[p.id] == p.token {
						continue
					}
					yielded[p.id] = p.token
					stopped = !yield(p, nil)
					if stopped {
						return nil
					}
				}
				for id := range yielded {
					if known[id] == 0 {
						delete(yielded, id)
					}
				}
			}
			return nil
		})
		if !stopped {
			yield(nil, err)
		}
	}
}

// list returns the proposals that name the site and are not in known, oldest
// first. It also removes the proposals that have been deleted from known.
func (t *TwoPhase) list(
	ctx context.Context, s *zk.Session, site string, known map[string]zk.Token,
) (list []*Proposal, err error) {
	there := map[string]bool{}
	err = call.InView(ctx, s, func(v *zk.View) error {
		list = nil
		clear(there)
		return subtree.EachChild(v, t.Path, func(id string) error {
			there[id] = true // even if an ACL hides the proposal, or it would be yielded again once it is readable
			z, err := v.Get(zkpath.Join(t.Path, id))
			if err == nil {
				if known[id] == zk.Token(z.Stat.Czxid) {
					return nil
				}
				var own zk.Znode
				own, err = v.Get(zkpath.Join(z.Path, site))
				if err == nil && own.Stat.Czxid == z.Stat.Czxid {
					list = append(list, t.proposal(id, site, z))
				}
			}
			if fault.NoNode(err) || fault.NoAuth(err) {
				return nil
			}
			return err
		})
	})
	for id := range known {
		if !there[id] {
			delete(known, id)
		}
	}
	slices.SortFunc(list, func(a, b *Proposal) int { return cmp.Compare(a.token, b.token) })
	return list, err
}

// markAlive creates the site's ephemeral alive znode on the session s, unless
// the proposal has been decided or deleted. It replaces an alive znode of an
// earlier session, because that znode is about to be deleted.
func (p *Proposal) markAlive(ctx context.Context, s *zk.Session) error {
	alive := zkpath.Join(p.at(p.site), aliveName)
	for {
		z, err := cas.Peek(ctx, s, alive)
		if err != nil || z.Stat.EphemeralOwner == s.ID() {
			return err
		}
		steps := append(cas.UnchangedOps(p.at(decisionName), p.token, 0), zk.OpCheckCreated(p.at(p.site), p.token))
		if d, err := cas.Peek(ctx, s, p.at(decisionName)); err != nil || d.Stat.Version > 0 {
			return err
		}
		needed := len(steps)
		if z.Stat.Czxid != 0 {
			steps = append(steps, cas.DeleteOps(alive, zk.Token(z.Stat.Czxid), zk.AnyVersion)...)
		}
		_, err = s.Txn(ctx, append(steps, zk.OpCreate(alive, []byte{}, zk.Ephemeral))...)
		if txn, ok := errors.AsType[*zk.TxnError](err); ok && txn.Index < needed {
			return nil
		}
		if !cas.IsConflict(err) {
			return err
		}
	}
}

func (p *Proposal) at(name string) string { return zkpath.Join(p.path, name) }

// ID returns the ID that was passed to Propose.
func (p *Proposal) ID() string { return p.id }

// Request returns a copy of the request that was passed to Propose.
func (p *Proposal) Request() []byte { return []byte(p.request) }

// Deadline returns the time at which voting ends. It is in the ensemble's time,
// so compare it with [zk.Session.Now].
func (p *Proposal) Deadline() time.Time {
	d := p.of.Timeout
	if d == 0 {
		d = defaultVoteTimeout
	}
	return p.made.Add(d)
}

// poll is a consistent snapshot of a proposal's votes and its decision.
type poll struct {
	decision zk.Znode
	sites    []Site
	guards   []zk.Op // make a transaction fail if a vote has changed since the snapshot
	expected int     // how many sites must vote; 0 once there is a decision
}

// read returns the proposal's votes and decision. It returns ErrBroken if the
// decision's znode is gone, which means that the proposal was deleted.
func (p *Proposal) read(ctx context.Context, s *zk.Session, opt ...zk.ReadOption) (l poll, err error) {
	err = call.InView(ctx, s, func(v *zk.View) error {
		l = poll{}
		l.decision, err = v.Get(p.at(decisionName))
		if fault.NoNode(err) || err == nil && zk.Token(l.decision.Stat.Czxid) != p.token {
			return ErrBroken
		}
		if err != nil {
			return err
		}
		if l.decision.Stat.Version == 0 {
			if l.expected, err = strconv.Atoi(l.decision.Data); err != nil {
				return fault.Undecodable(l.decision, err)
			}
		}
		return subtree.EachChild(v, p.path, func(name string) error {
			z, err := v.Get(p.at(name))
			if err != nil && !fault.NoAuth(err) {
				return err
			}
			// Ignore children that Propose did not create as sites. Every znode
			// that Propose created has the same czxid as the proposal.
			if name == decisionName || zk.Token(z.Stat.Czxid) != p.token {
				return nil
			}
			site := Site{Name: name}
			site.Voted, site.Vote, site.Err = ballot(z)
			alive, err := v.Get(zkpath.Join(z.Path, aliveName))
			if err != nil && !fault.NoNode(err) && !fault.NoAuth(err) {
				return err
			}
			site.Alive = err == nil && alive.Stat.EphemeralOwner != 0
			l.sites = append(l.sites, site)
			l.guards = append(l.guards, cas.UnchangedOps(z.Path, p.token, z.Stat.Version)...)
			return nil
		})
	}, opt...)
	return l, err
}

// ballot decodes the znode of a vote or of a decision.
func ballot(z zk.Znode) (voted, commit bool, err error) {
	switch {
	case z.Stat.Version == 0:
		return false, false, nil
	case z.Data == commitVote:
		return true, true, nil
	case z.Data == abortVote:
		return true, false, nil
	}
	return true, false, fault.Undecodable(z, errVote)
}

func ballotOf(commit bool) []byte {
	if commit {
		return []byte(commitVote)
	}
	return []byte(abortVote)
}

// outcome returns the decision that follows from the votes. The caller passes
// true if the time for voting is over, in which case a missing vote aborts the
// proposal. The first result is false if the decision still depends on missing
// votes. The caller must write the decision in one transaction with the
// returned guards, which fail if a vote has changed since it was read.
func (l *poll) outcome(late bool) (known, commit bool, guards []zk.Op) {
	voted := 0
	for _, site := range l.sites {
		if site.Voted && !site.Vote {
			return true, false, nil // a single vote to abort decides the proposal
		}
		if site.Voted {
			voted++
		}
	}
	commit = voted == l.expected
	return commit || late, commit, l.guards
}

// undecided returns operations that make a transaction fail if the proposal has
// been decided.
func (p *Proposal) undecided() []zk.Op {
	return cas.UnchangedOps(p.at(decisionName), p.token, 0)
}

// Vote casts this site's vote. By voting to commit, the site promises to carry
// out the request if all other sites vote to commit too. Vote returns nil once
// the vote has been recorded, or if the same vote was recorded earlier. A vote
// cannot be changed.
//
// Besides the usual write errors, Vote can fail in these ways:
//
//   - Vote returns [ErrVoted] if the site has already cast the opposite vote.
//   - It returns [ErrDecided] if the proposal was decided before the site
//     voted.
//   - It returns [ErrBroken] if [Proposal.Forget] or another client has deleted
//     the proposal, or if the site's znode in it has been deleted.
//   - It returns a [*DecodeError] if the site's stored vote cannot be decoded.
//
// After ErrVoted, ErrDecided or ErrBroken, continue with [Proposal.Decision].
// These errors are normal after a restart, when Proposals yields old proposals
// again.
//
// A call that fails can have recorded the vote only if [zk.MaybeApplied] is
// true for its error. In that case, vote again to find out.
func (p *Proposal) Vote(ctx context.Context, commit bool) error {
	_, err := p.of.find(ctx, "vote")
	if err == nil && p.site == "" {
		err = fault.BadArgument("vote", p.path, "it was not found by a site")
	}
	if err != nil {
		return err
	}
	return call.OnSession(ctx, p.of.Session, "vote", p.path, func(s *zk.Session) error {
		return p.vote(ctx, s, commit)
	})
}

func (p *Proposal) vote(ctx context.Context, s *zk.Session, commit bool) error {
	for {
		l, err := p.read(ctx, s)
		if err != nil {
			return fault.PreferContextError(ctx, err)
		}
		i := slices.IndexFunc(l.sites, func(site Site) bool { return site.Name == p.site })
		switch {
		case i < 0:
			return ErrBroken
		case l.sites[i].Err != nil:
			return l.sites[i].Err
		case l.sites[i].Voted && l.sites[i].Vote != commit:
			return ErrVoted
		case l.sites[i].Voted:
			return nil
		case l.decision.Stat.Version > 0:
			return ErrDecided
		}
		l.sites[i].Voted, l.sites[i].Vote = true, commit
		l.guards = slices.Delete(l.guards, 2*i, 2*i+2) // this site's znode gets its guards below
		known, committed, guards := l.outcome(false)
		steps := p.undecided()
		if known { // this is the last vote or a vote to abort, so the decision is written with it
			steps = append(steps, guards...)
		}
		steps = append(steps, zk.OpCheckCreated(p.at(p.site), p.token), zk.OpSet(p.at(p.site), ballotOf(commit), 0))
		if known {
			steps = append(steps, zk.OpSet(p.at(decisionName), ballotOf(committed), 0))
		}
		_, err = s.Txn(ctx, steps...)
		if cas.IsConflict(err) || fault.NoNode(err) {
			continue // read again; this member has already applied the conflicting write
		}
		if err == nil && !known {
			// Another site may have cast the last missing vote at the same
			// moment as ours, in which case neither vote's transaction wrote
			// the decision. Try to write it now. An error can be ignored,
			// because a caller of Decision then writes the decision.
			p.decide(ctx, s, false)
		}
		return err
	}
}

// decide writes the decision, if the votes allow one and none is stored yet.
func (p *Proposal) decide(ctx context.Context, s *zk.Session, late bool) error {
	for {
		l, err := p.read(ctx, s)
		if err != nil || l.decision.Stat.Version > 0 {
			return err
		}
		known, commit, guards := l.outcome(late)
		if !known {
			return nil
		}
		steps := append(p.undecided(), guards...)
		_, err = s.Txn(ctx, append(steps, zk.OpSet(p.at(decisionName), ballotOf(commit), 0))...)
		if !cas.IsConflict(err) && !fault.NoNode(err) {
			return err
		}
	}
}

// decideJitter is the range of the random delay that each waiter adds to a
// proposal's deadline. It spreads out the waiters' attempts to write the
// decision, because one attempt is enough.
const decideJitter = 100 * time.Millisecond

// Decision blocks until the proposal is decided, and reports whether it was
// committed. Every caller gets the same decision, and it never changes. If the
// Timeout passes without a decision, this method decides the proposal itself:
// it commits if all sites have voted to commit, and aborts otherwise.
//
// Besides the context's error and the usual write errors, Decision can fail in
// these ways:
//
//   - Decision returns [ErrBroken] if [Proposal.Forget] or another client has
//     deleted the proposal or its decision.
//   - It returns a [*DecodeError] if the stored decision cannot be decoded.
//   - If the TwoPhase was created with a [*zk.Session] and that session ends,
//     Decision returns the session's error. Otherwise it continues on a new
//     session.
func (p *Proposal) Decision(ctx context.Context) (committed bool, err error) {
	if _, err := p.of.find(ctx, "decision"); err != nil {
		return false, err
	}
	after := call.Jitter(decideJitter)
	err = call.EachSession(ctx, p.of.Session, "decision", p.path, func(s *zk.Session) error {
		for first := true; ; first = false {
			left := p.Deadline().Add(after).Sub(s.Now())
			if first || left <= 0 {
				if err := p.decide(ctx, s, left <= 0); err != nil {
					return call.Repeatable(err)
				}
			}
			decided, err := p.awaitDecision(ctx, s, left, &committed)
			if decided || err != nil {
				return err
			}
		}
	})
	return committed, err
}

// awaitDecision reads the proposal's decision. If there is one, it stores the
// decision in *committed and returns true. Otherwise it waits for the
// decision's znode to change, for at most the given duration, and then returns
// false so that the caller checks again.
func (p *Proposal) awaitDecision(
	ctx context.Context, s *zk.Session, left time.Duration, committed *bool,
) (decided bool, err error) {
	watching, cancel := context.WithCancel(ctx)
	defer cancel()
	data, st, changed, err := s.GetW(watching, p.at(decisionName))
	if fault.NoNode(err) || err == nil && zk.Token(st.Czxid) != p.token {
		return false, ErrBroken
	}
	if err != nil {
		return false, err
	}
	decided, *committed, err = ballot(zk.Znode{Path: p.at(decisionName), Data: string(data), Stat: st})
	if decided || err != nil {
		return decided, err
	}
	due, stop := clock.AlarmAfter(s, left)
	defer stop()
	select {
	case <-changed:
	case <-due:
	case <-ctx.Done():
		return false, wait.Cause(ctx)
	}
	return false, nil
}

// Sites returns the state of each site, sorted by name. It reads the member's
// copy of the tree, which may be stale. A site whose Alive field is false may
// still come back and vote before the deadline. Sites can return [ErrBroken] if
// the proposal has been deleted, and the usual read errors.
func (p *Proposal) Sites(ctx context.Context) ([]Site, error) {
	s, err := p.of.find(ctx, "sites")
	if err != nil {
		return nil, err
	}
	l, err := p.read(ctx, s)
	return l.sites, fault.PreferContextError(ctx, err)
}

// Forget deletes a proposal that has been decided, or that another client has
// damaged by deleting its decision znode. Call it only once all sites have
// carried out the decision, because no site can look up the decision
// afterwards.
//
// Forget returns nil if the proposal has already been deleted, and
// [ErrUndecided] if it has not been decided yet. It can also return the usual
// write errors.
func (p *Proposal) Forget(ctx context.Context) error {
	if _, err := p.of.find(ctx, "forget proposal"); err != nil {
		return err
	}
	return call.OnSession(ctx, p.of.Session, "forget proposal", p.path, func(s *zk.Session) error {
		return p.forget(ctx, s)
	})
}

func (p *Proposal) forget(ctx context.Context, s *zk.Session) error {
	var fresh []zk.ReadOption
	for {
		l, err := p.read(ctx, s, fresh...)
		switch {
		case errors.Is(err, ErrBroken):
		case err != nil:
			return fault.PreferContextError(ctx, err)
		case l.decision.Stat.Version == 0 && fresh == nil:
			// This member may not have the decision yet, so the next read is linearizable.
			fresh = []zk.ReadOption{zk.Linearizable}
			continue
		case l.decision.Stat.Version == 0:
			return ErrUndecided
		}
		paths, err := call.SubtreePaths(ctx, s, p.path)
		if fault.NoNode(err) {
			return nil
		}
		if err != nil {
			return fault.PreferContextError(ctx, err)
		}
		steps := []zk.Op{zk.OpCheckCreated(p.path, p.token)}
		for _, path := range slices.Backward(paths) {
			steps = append(steps, zk.OpDelete(path, zk.AnyVersion))
		}
		_, err = s.Txn(ctx, steps...)
		switch txn, ok := errors.AsType[*zk.TxnError](err); {
		case ok && txn.Index == 0:
			return nil
		case !fault.NoNode(err) && !errors.Is(err, zk.ErrNotEmpty):
			return err
		}
	}
}
