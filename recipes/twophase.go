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
	"github.com/zk/zk/internal/wait"
	"github.com/zk/zk/internal/zkpath"
	"github.com/zk/zk/recipes/internal/subtree"
)

// TwoPhase is a two-phase commit: several sites do something together, or not
// at all. A proposal is committed if every site has voted for it in time, and
// aborted otherwise. It is the two-phase commit of ZooKeeper's recipes page,
// but does not wait for a coordinator that has crashed: every participant can
// write the decision.
//
// Layout, all persistent except for alive: PATH/ID has the request.
// PATH/ID/SITE has the vote, which is empty at first and then "commit" or
// "abort". PATH/ID/decision has the number of sites at first, and then the same
// words. PATH/ID/SITE/alive is ephemeral, and stays as long as the site's
// session lives. Everything that Propose creates has one zxid, and znodes that
// take its place do not count. Any program that speaks ZooKeeper's protocol can
// vote by setting version 0 of the site's znode.
//
// Cost: Propose is one write, and so is Forget. Each site makes one write to
// say that it is there, and one for its vote. The last vote, and a vote
// against, carry the decision with them. If the last votes come at the same
// moment, one more write decides. When the time for votes is over, each party
// that still waits makes one. Waiting takes one local watch, only of decision,
// and no message. The decision wakes each waiter once. Proposals has one local
// watch, which [zk.Stats] counts as two. For each new proposal it reads the names
// under PATH again, locally, so Forget those that are done.
//
// A site that has voted to commit is bound by that until it knows the decision,
// whatever else fails. So keep on disk what you need to carry it out, and ask
// Proposals again after a restart. A decision means that all have promised, not
// that they have done it. Restoring a backup undoes the decisions that came
// after it.
type TwoPhase struct {
	_ noCopy

	Session zk.SessionSource
	Path    string

	// Timeout is the time for votes, by the ensemble's time since Propose; 0
	// means a minute. Each user follows its own, so the shortest one among
	// those who wait decides.
	Timeout time.Duration
}

// NewTwoPhase returns a two-phase commit for proposals under path.
func NewTwoPhase(s zk.SessionSource, path string) *TwoPhase { return &TwoPhase{Session: s, Path: path} }

var (
	// ErrDecided means that a vote came too late: the proposal was decided without
	// it. Decision tells how.
	ErrDecided = errors.New("recipes: already decided")

	// ErrVoted means that the site has voted otherwise; a vote is never changed.
	ErrVoted = errors.New("recipes: already voted differently")

	// ErrUndecided means that a proposal cannot be forgotten, because it was not decided yet.
	ErrUndecided = errors.New("recipes: not decided yet")
)

const (
	decisionName       = "decision"
	aliveName          = "alive"
	commitVote         = "commit"
	abortVote          = "abort"
	defaultVoteTimeout = time.Minute
	maxSites           = 500 // a decision is one transaction, with two guards for each of them
)

var errVote = errors.New("neither commit nor abort")

// Proposal is one thing to agree on. Its methods are safe for concurrent use,
// and do not need the session on which it was found.
type Proposal struct {
	_ noCopy

	of      *TwoPhase
	id      string
	path    string
	site    string // "" for an observer that does not vote
	token   zk.Token
	request string
	made    time.Time // by the ensemble's time
}

// Site is what is known of one participant of a Proposal.
type Site struct {
	Name  string
	Voted bool
	Vote  bool  // to commit
	Alive bool  // the session on which it has found the proposal still lives
	Err   error // a *DecodeError: what it has voted cannot be read, and counts as a vote against
}

// find returns the session for a call, and checks Timeout.
func (t *TwoPhase) find(ctx context.Context, op string) (*zk.Session, error) {
	s, err := session(ctx, t.Session, op, t.Path)
	if err == nil && t.Timeout < 0 {
		err = badArgument(op, t.Path, "the timeout is negative")
	}
	return s, err
}

// named checks the name of a proposal or a site.
func (t *TwoPhase) named(op, name string) error {
	if name == "" || name == decisionName || strings.Contains(name, "/") {
		return badArgument(op, t.Path, fmt.Sprintf("%q is not a valid proposal or site name", name))
	}
	return zk.ValidPath(zkpath.Join(t.Path, name))
}

// Propose puts a request to at least one site and at most 500, under an id that
// is new below Path. Errors: [zk.ErrNodeExists] if there is such a proposal,
// which Find returns, and those of every write. A call that failed can only
// have proposed something if [zk.MaybeApplied] is true.
func (t *TwoPhase) Propose(ctx context.Context, id string, request []byte, sites ...string) (*Proposal, error) {
	if _, err := t.find(ctx, "propose"); err != nil {
		return nil, err
	}
	if len(sites) == 0 || len(sites) > maxSites {
		return nil, badArgument("propose", t.Path, "a proposal needs 1 to 500 sites")
	}
	if err := t.named("propose", id); err != nil {
		return nil, err
	}
	path := zkpath.Join(t.Path, id)
	steps := []zk.Op{
		zk.OpCreate(path, request, zk.Persistent|zk.Parents),
		zk.OpCreate(zkpath.Join(path, decisionName), strconv.AppendInt(nil, int64(len(sites)), 10), zk.Persistent),
	}
	// The checks only pad the transaction to the size of a decision, so that a
	// proposal too large to decide is rejected now.
	steps = append(steps, zk.OpCheck(zkpath.Join(path, decisionName), 0))
	for i, site := range sites {
		if err := t.named("propose", site); err != nil {
			return nil, err
		}
		if slices.Contains(sites[:i], site) {
			return nil, badArgument("propose", t.Path, fmt.Sprintf("%q is named twice", site))
		}
		vote := zkpath.Join(path, site)
		steps = append(steps, zk.OpCreate(vote, []byte{}, zk.Persistent), zk.OpCheck(vote, 0))
	}
	z := zk.Znode{Path: path, Data: string(request)}
	err := onSession(ctx, t.Session, "propose", path, func(s *zk.Session) error {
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

// Find returns a proposal for a caller that does not vote, such as a
// coordinator that was restarted. The error is [zk.ErrNoNode] if there is none.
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
		return nil, preferContextError(ctx, err)
	}
	return t.proposal(id, "", z), nil
}

// Proposals yields every proposal that names the site, once and in the order in
// which they were made. It begins with those that are there, even if they are
// decided, because this site may have stopped before it could carry them out.
// Then it yields each new one. Before it yields an undecided one, the site's
// alive is there. It stops when ctx is done, or on a read or write error. A full
// tree, a quota or a session's limit only makes it wait. It stops with the session
// only if that is a [*zk.Session]; a [*zk.Member] opens another one.
//
// If an ACL locks the session out while it waits, it warns and keeps waiting.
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
		err = keepFollowing(ctx, t.Session, "proposals", t.Path, func(s *zk.Session) error {
			known := map[string]zk.Token{} // the proposals that this session has seen
			for _, err := range logLockouts(s, t.Path, s.WatchChildren(ctx, t.Path)) {
				if err != nil {
					return err
				}
				list, err := t.list(ctx, s, site, known)
				if err != nil {
					return err
				}
				for _, p := range list {
					if err := p.markAlive(ctx, s); err != nil {
						return repeatable(err)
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

// list lists the proposals that name the site and are not known, and forgets
// those that are gone.
func (t *TwoPhase) list(
	ctx context.Context, s *zk.Session, site string, known map[string]zk.Token,
) (list []*Proposal, err error) {
	there := map[string]bool{}
	err = inView(ctx, s, func(v *zk.View) error {
		list = nil
		clear(there)
		return subtree.EachChild(v, t.Path, func(id string) error {
			there[id] = true // also if it is closed, or it would be yielded again once it is opened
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
			if noNode(err) || noAuth(err) {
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

// markAlive creates the site's alive znode on this session, unless the proposal
// is decided or gone. It replaces that of an earlier session, which is about to
// be deleted.
func (p *Proposal) markAlive(ctx context.Context, s *zk.Session) error {
	alive := zkpath.Join(p.at(p.site), aliveName)
	for {
		z, err := peek(ctx, s, alive)
		if err != nil || z.Stat.EphemeralOwner == s.ID() {
			return err
		}
		steps := append(unchangedOps(p.at(decisionName), p.token, 0), zk.OpCheckCreated(p.at(p.site), p.token))
		if d, err := peek(ctx, s, p.at(decisionName)); err != nil || d.Stat.Version > 0 {
			return err
		}
		needed := len(steps)
		if z.Stat.Czxid != 0 {
			steps = append(steps, deleteOps(alive, zk.Token(z.Stat.Czxid), zk.AnyVersion)...)
		}
		_, err = s.Txn(ctx, append(steps, zk.OpCreate(alive, []byte{}, zk.Ephemeral))...)
		if txn, ok := errors.AsType[*zk.TxnError](err); ok && txn.Index < needed {
			return nil
		}
		if !isConflict(err) {
			return err
		}
	}
}

func (p *Proposal) at(name string) string { return zkpath.Join(p.path, name) }

// ID returns the proposal's id.
func (p *Proposal) ID() string { return p.id }

// Request returns a copy of what was proposed.
func (p *Proposal) Request() []byte { return []byte(p.request) }

// Deadline returns when the time for votes is over, by the ensemble's time: see
// [zk.Session.Now].
func (p *Proposal) Deadline() time.Time {
	d := p.of.Timeout
	if d == 0 {
		d = defaultVoteTimeout
	}
	return p.made.Add(d)
}

// poll is the votes and the decision of a proposal, as of one zxid.
type poll struct {
	decision zk.Znode
	sites    []Site
	guards   []zk.Op // fail a transaction if a vote has changed since
	expected int     // how many sites must vote; 0 once there is a decision
}

// read reads the poll. It returns ErrBroken if the decision's znode is gone,
// which means that the proposal was deleted.
func (p *Proposal) read(ctx context.Context, s *zk.Session, opt ...zk.ReadOption) (l poll, err error) {
	err = inView(ctx, s, func(v *zk.View) error {
		l = poll{}
		l.decision, err = v.Get(p.at(decisionName))
		if noNode(err) || err == nil && zk.Token(l.decision.Stat.Czxid) != p.token {
			return ErrBroken
		}
		if err != nil {
			return err
		}
		if l.decision.Stat.Version == 0 {
			if l.expected, err = strconv.Atoi(l.decision.Data); err != nil {
				return &DecodeError{l.decision.Path, l.decision.Stat.Mzxid, err}
			}
		}
		return subtree.EachChild(v, p.path, func(name string) error {
			z, err := v.Get(p.at(name))
			if err != nil && !noAuth(err) {
				return err
			}
			// Only a znode that Propose has created is a site, and those all
			// have the proposal's czxid.
			if name == decisionName || zk.Token(z.Stat.Czxid) != p.token {
				return nil
			}
			site := Site{Name: name}
			site.Voted, site.Vote, site.Err = ballot(z)
			alive, err := v.Get(zkpath.Join(z.Path, aliveName))
			if err != nil && !noNode(err) && !noAuth(err) {
				return err
			}
			site.Alive = err == nil && alive.Stat.EphemeralOwner != 0
			l.sites = append(l.sites, site)
			l.guards = append(l.guards, unchangedOps(z.Path, p.token, z.Stat.Version)...)
			return nil
		})
	}, opt...)
	return l, err
}

// ballot reads a vote, or a decision.
func ballot(z zk.Znode) (voted, commit bool, err error) {
	switch {
	case z.Stat.Version == 0:
		return false, false, nil
	case z.Data == commitVote:
		return true, true, nil
	case z.Data == abortVote:
		return true, false, nil
	}
	return true, false, &DecodeError{z.Path, z.Stat.Mzxid, errVote}
}

func ballotOf(commit bool) []byte {
	if commit {
		return []byte(commitVote)
	}
	return []byte(abortVote)
}

// outcome returns the decision that follows from the votes. known is false
// while votes are missing and it is not late. The guards keep the votes as they
// were read.
func (l *poll) outcome(late bool) (known, commit bool, guards []zk.Op) {
	voted := 0
	for _, site := range l.sites {
		if site.Voted && !site.Vote {
			return true, false, nil // one vote against decides
		}
		if site.Voted {
			voted++
		}
	}
	commit = voted == l.expected
	return commit || late, commit, l.guards
}

// undecided returns guards that fail once there is a decision.
func (p *Proposal) undecided() []zk.Op {
	return unchangedOps(p.at(decisionName), p.token, 0)
}

// Vote says whether this site can do what is proposed. If it votes to commit,
// it promises to do it if all others do too. It returns nil once the vote
// counts, or if it did before. A vote never changes. Errors: [ErrVoted] if the
// site has voted otherwise before; [ErrDecided] if the vote comes too late;
// [ErrBroken] if another client has deleted the proposal, or the site's part of
// it; [*DecodeError] for a vote that cannot be read; and those of every write.
// The vote of a call that failed can only count if [zk.MaybeApplied] is true:
// vote again to find out.
//
// After ErrVoted or ErrDecided, go on to [Proposal.Decision]. Both are usual after
// a restart, when Proposals yields old proposals again.
func (p *Proposal) Vote(ctx context.Context, commit bool) error {
	_, err := p.of.find(ctx, "vote")
	if err == nil && p.site == "" {
		err = badArgument("vote", p.path, "it was not found by a site")
	}
	if err != nil {
		return err
	}
	return onSession(ctx, p.of.Session, "vote", p.path, func(s *zk.Session) error { return p.vote(ctx, s, commit) })
}

func (p *Proposal) vote(ctx context.Context, s *zk.Session, commit bool) error {
	for {
		l, err := p.read(ctx, s)
		if err != nil {
			return preferContextError(ctx, err)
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
		if known { // it is the last vote, or decides by itself
			steps = append(steps, guards...)
		}
		steps = append(steps, zk.OpCheckCreated(p.at(p.site), p.token), zk.OpSet(p.at(p.site), ballotOf(commit), 0))
		if known {
			steps = append(steps, zk.OpSet(p.at(decisionName), ballotOf(committed), 0))
		}
		_, err = s.Txn(ctx, steps...)
		if isConflict(err) || noNode(err) {
			continue // this member has applied the conflicting write
		}
		if err == nil && !known {
			// Another site may have voted at the same moment. If this fails, a
			// caller of Decision decides.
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
		if !isConflict(err) && !noNode(err) {
			return err
		}
	}
}

// decideJitter spreads the waiters' attempts to decide after the deadline,
// because one is enough.
const decideJitter = 100 * time.Millisecond

// Decision waits until the proposal is decided, and returns the decision, which
// is the same for all, forever. When the time for votes is over, it decides
// itself: unless all have voted for the proposal, it is aborted. Errors: ctx's;
// [ErrBroken] if another client has deleted the proposal or the decision;
// [*DecodeError] for a decision that cannot be read; those of a write; and that
// of the session if it ends, but only with a [*zk.Session].
func (p *Proposal) Decision(ctx context.Context) (committed bool, err error) {
	if _, err := p.of.find(ctx, "decision"); err != nil {
		return false, err
	}
	after := jitter(decideJitter)
	err = eachSession(ctx, p.of.Session, "decision", p.path, func(s *zk.Session) error {
		for first := true; ; first = false {
			left := p.Deadline().Add(after).Sub(s.Now())
			if first || left <= 0 {
				if err := p.decide(ctx, s, left <= 0); err != nil {
					return repeatable(err)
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

// awaitDecision reads the decision. If there is none, it waits for a change or
// for the deadline.
func (p *Proposal) awaitDecision(
	ctx context.Context, s *zk.Session, left time.Duration, committed *bool,
) (decided bool, err error) {
	watching, cancel := context.WithCancel(ctx)
	defer cancel()
	data, st, changed, err := s.GetW(watching, p.at(decisionName))
	if noNode(err) || err == nil && zk.Token(st.Czxid) != p.token {
		return false, ErrBroken
	}
	if err != nil {
		return false, err
	}
	decided, *committed, err = ballot(zk.Znode{Path: p.at(decisionName), Data: string(data), Stat: st})
	if decided || err != nil {
		return decided, err
	}
	due, stop := alarmAfter(s, left)
	defer stop()
	select {
	case <-changed:
	case <-due:
	case <-ctx.Done():
		return false, wait.Cause(ctx)
	}
	return false, nil
}

// Sites returns what this member knows of the participants, by name. A site
// that is not alive may come back and vote, as long as there is time. Errors:
// [ErrBroken], and those of every read.
func (p *Proposal) Sites(ctx context.Context) ([]Site, error) {
	s, err := p.of.find(ctx, "sites")
	if err != nil {
		return nil, err
	}
	l, err := p.read(ctx, s)
	return l.sites, preferContextError(ctx, err)
}

// Forget deletes a proposal that was decided, or that another client has
// broken. Call it once all sites have carried out the decision, because
// afterwards no site can look it up. It returns nil if the proposal is gone.
// Errors: [ErrUndecided], and those of every write.
func (p *Proposal) Forget(ctx context.Context) error {
	if _, err := p.of.find(ctx, "forget proposal"); err != nil {
		return err
	}
	return onSession(ctx, p.of.Session, "forget proposal", p.path, func(s *zk.Session) error {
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
			return preferContextError(ctx, err)
		case l.decision.Stat.Version == 0 && fresh == nil:
			// This member may not have the decision yet, so the next read is linearizable.
			fresh = []zk.ReadOption{zk.Linearizable}
			continue
		case l.decision.Stat.Version == 0:
			return ErrUndecided
		}
		paths, err := subtreePaths(ctx, s, p.path)
		if noNode(err) {
			return nil
		}
		if err != nil {
			return preferContextError(ctx, err)
		}
		steps := []zk.Op{zk.OpCheckCreated(p.path, p.token)}
		for _, path := range slices.Backward(paths) {
			steps = append(steps, zk.OpDelete(path, zk.AnyVersion))
		}
		_, err = s.Txn(ctx, steps...)
		switch txn, ok := errors.AsType[*zk.TxnError](err); {
		case ok && txn.Index == 0:
			return nil
		case !noNode(err) && !errors.Is(err, zk.ErrNotEmpty):
			return err
		}
	}
}
