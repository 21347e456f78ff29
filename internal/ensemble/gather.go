// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"github.com/zk/zk/internal/codec"
	"github.com/zk/zk/internal/raftnet"
)

// Instances that were given no list of members ask everybody whom Discover shows them (D42). If one of those belongs to an ensemble, they join
// that. Otherwise the instance that has waited longest founds one, together with others.
//
// Each instance backs one founder at a time, at first itself. It turns to another one only if that founder has stepped back, or has been silent for
// foundingPatience, and does not vote for the first one any more. A founder needs the backing of everybody it is shown, and of as many as are to
// vote. So two of them cannot both found an ensemble if anybody at all is shown to both.
//
// An address that does not answer stops the bootstrap, however long that takes. A
// member of an ensemble may be paused there, and one member can be a whole ensemble.

// Gathering is how instances find each other. Gather makes one for each member.
type Gathering interface {
	lookUp(context.Context) ([]string, error)
	run(e *Ensemble)                                    // until the member stops
	answer(founder []byte, from string) []byte          // to a member at that address, which asks about founding
	hasLeft(e *Ensemble, founder raftnet.Identity) bool // it belongs to no ensemble, and this instance has backed it, and another one since
}

// Gather returns a Gathering of the instances at the addresses that find returns each time.
func Gather(find func(context.Context) ([]string, error)) Gathering {
	return &gathering{find: find, wake: make(chan struct{}, 1), also: map[string]time.Time{}}
}

type gathering struct {
	find func(context.Context) ([]string, error)
	wake chan struct{} // somebody has asked who had not before
	lost string        // storage of the founder that this instance has backed last, if it backs itself again

	mu    sync.Mutex // guards the fields below
	backs backing
	left  []string             // storages of founders that it has backed, and others since
	also  map[string]time.Time // who asks, or is backed by others, and when that was heard last: they may not be shown
}

func (g *gathering) lookUp(ctx context.Context) ([]string, error) { return g.find(ctx) }

// backing says whom an instance wants to found the ensemble.
type backing struct {
	founder string // since when that one waits, and its storage: the least goes first; "" for nobody
	addr    string // where it is
	votes   bool   // who says so may have a vote
}

const (
	gatherEvery = time.Second            // how often instances ask each other that wait for long
	heardFor    = 5 * time.Second        // for how long who was not shown is asked
	foundedIn   = 100 * time.Millisecond // what a new ensemble has sent its log to its founders in
	electedIn   = 5 * time.Second        // what a founder is elected in, if ever: nobody has given it up by then
)

// storage of the founder. In front of it stands since when that waits, and each time that it begins anew that is another time.
func (b backing) storage() string { return b.founder[min(len(b.founder), 16):] }

// stand makes an instance back itself.
func (g *gathering) stand(e *Ensemble) {
	since := fmt.Sprintf("%016x", time.Now().UnixNano())
	if e.cfg.NonVoter {
		since = "~" // after everybody who may have a vote
	}
	g.back(backing{founder: since + e.store.StorageID, addr: e.cfg.Advertise, votes: !e.cfg.NonVoter}, true)
}

// back makes an instance back somebody, itself or another one.
func (g *gathering) back(b backing, own bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.backs = b
	if own {
		return
	}
	if g.lost != "" {
		g.left = append(g.left, g.lost)
	}
	g.lost, g.left = "", slices.DeleteFunc(g.left, func(storage string) bool { return storage == b.storage() })
}

func (g *gathering) answer(founder []byte, from string) []byte {
	g.mu.Lock()
	defer g.mu.Unlock()
	if _, known := g.also[from]; !known {
		Signal(g.wake)
	}
	g.also[from] = time.Now()
	b := codec.AppendString(codec.AppendString(founder, g.backs.founder), g.backs.addr)
	return codec.AppendBool(b, g.backs.votes)
}

func (g *gathering) hasLeft(e *Ensemble, founder raftnet.Identity) bool {
	e.peers.mu.Lock()
	newest := e.peers.known[founder.ID] // the stream may be older than the ensemble
	e.peers.mu.Unlock()
	if founder.Cluster != "" || newest.Cluster != "" && newest.Storage == founder.Storage {
		return false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Contains(g.left, founder.Storage)
}

// voice is what came of asking at one address.
type voice struct {
	founder
	addr  string
	who   raftnet.Identity
	backs backing
	twin  bool // another instance has its id
	err   error
}

// obstacle says why nothing can be founded with it.
func (v *voice) obstacle() string {
	text := "waits for another founder"
	if v.twin {
		text = fmt.Sprintf("another instance has the id %q too, give each its own", v.who.ID)
	} else if v.err != nil {
		text = v.err.Error()
		if i := strings.LastIndex(text, v.addr+": "); i >= 0 { // what is in front names the address again
			text = text[i+len(v.addr)+2:]
		}
	}
	return v.addr + ": " + text
}

// stands reports whether an instance backs itself.
func (v *voice) stands() bool {
	return v.backs.founder != "" && strings.HasSuffix(v.backs.founder, v.who.Storage)
}

// hearAt asks whoever is at an address about founding.
func (e *Ensemble) hearAt(ctx context.Context, addr string) voice {
	v := voice{addr: addr}
	b, who, err := e.net.CallAddr(ctx, addr, kindFounder, nil)
	v.who, v.err = who, err
	if err != nil {
		return v
	}
	r, err := readAnswer(b)
	if err == nil {
		v.founder, err = readFounder(&r)
	}
	if err == nil && r.Len() > 0 { // else it was given Peers, or is of an earlier release
		v.backs = backing{founder: r.String(), addr: r.String(), votes: r.Bool()}
		err = r.Err()
	}
	v.err = err
	return v
}

// ask asks all instances at once, each for a second at most. Whoever answers knows from then on where this one is, and the other way
// round.
func (g *gathering) ask(e *Ensemble) ([]voice, error) {
	ctx, cancel := context.WithTimeout(e.life, 5*time.Second)
	defer cancel()
	shown, err := g.find(ctx)
	g.mu.Lock()
	maps.DeleteFunc(g.also, func(_ string, at time.Time) bool { return time.Since(at) > heardFor })
	addrs := append([]string{g.backs.addr}, shown...) // the founder first: it may have several
	addrs = slices.AppendSeq(addrs, maps.Keys(g.also))
	g.mu.Unlock()

	began := time.Now()
	ctx, cancel = context.WithTimeout(e.life, time.Second)
	defer cancel()
	var all sync.WaitGroup
	voices, asked := make([]voice, len(addrs)), map[string]bool{"": true, e.cfg.Advertise: true}
	for i, addr := range addrs {
		if !asked[addr] {
			asked[addr] = true
			all.Go(func() { voices[i] = e.hearAt(ctx, addr) })
		}
	}
	all.Wait()
	if time.Since(began) > electedIn {
		err = fmt.Errorf("this process was paused, so what they have answered is old")
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	heard, named := map[string]bool{e.store.StorageID: true}, map[string]bool{e.cfg.ID: true}
	announced := map[string]bool{} // by instances that have answered, perhaps at another address
	for i := range voices {
		v := &voices[i]
		announced[v.who.Addr] = true
		if !heard[v.who.Storage] && v.who.ID != "" {
			v.twin, named[v.who.ID] = named[v.who.ID], true
		}
	}
	return slices.DeleteFunc(voices, func(v voice) bool {
		again := v.addr == "" || heard[v.who.Storage] || v.who.ID == "" && announced[v.addr] && !slices.Contains(shown, v.addr)
		heard[v.who.Storage] = v.who.Storage != ""
		if v.err == nil && v.backs.addr != "" && !asked[v.backs.addr] {
			g.also[v.backs.addr] = time.Now()
		}
		return again
	}), err
}

// view is how things stand, as one instance sees it.
type view struct {
	settled []string // addresses of members of an ensemble
	silent  []*voice // addresses at which nobody answers
	apart   []*voice // instances that back somebody else, or nobody, or that have the id of another
	with    []Peer   // those that back the same one, and may have a vote
	elder   backing  // of those that back themselves the one that has waited for longest
	present bool     // whom this one backs answers,
	stands  bool     // and stands
}

func look(backs backing, voices []voice) (v view) {
	for i := range voices {
		o := &voices[i]
		same, stands := o.err == nil && o.backs.founder == backs.founder, o.err == nil && o.stands()
		switch {
		case o.last > 1 || o.who.Cluster != "":
			v.settled = append(v.settled, o.addr)
		case o.err != nil && !o.twin:
			v.silent = append(v.silent, o)
		case !same || o.last > 0 || o.twin:
			v.apart = append(v.apart, o)
		case o.backs.votes:
			v.with = append(v.with, Peer{ID: o.who.ID, Addr: o.addr, Voter: true})
		}
		if stands && o.last == 0 && (v.elder.founder == "" || o.backs.founder < v.elder.founder) {
			v.elder = backing{founder: o.backs.founder, addr: o.who.Addr}
		}
		if o.who.Addr == backs.addr && o.err == nil {
			v.present, v.stands = true, same && stands
		}
	}
	return v
}

// step is what an instance does next, if anything.
type step int

const (
	waits  step = iota
	yields      // it backs the elder
	rises       // it backs itself again
	founds      // with those that back it
)

// next decides for an instance that backs itself, or another one. It is patient when things have stood like that for foundingPatience.
func (v *view) next(self bool, backs backing, voters int, patient bool) step {
	switch {
	case len(v.settled) > 0:
		return waits
	case !self && (v.present && !v.stands || !v.present && patient):
		return rises
	case !self:
		return waits
	case v.elder.founder != "" && v.elder.founder < backs.founder:
		return yields
	case backs.votes && len(v.apart) == 0 && len(v.with)+1 >= voters && len(v.silent) == 0:
		return founds
	}
	return waits
}

func (g *gathering) run(e *Ensemble) {
	g.stand(e)
	a := assembly{gathering: g, e: e, began: time.Now()}
	led := a.began // when there was a leader last, or this instance has begun to wait for one
	for attempt := 0; ; attempt++ {
		wait, wake := min(5*time.Millisecond<<min(attempt, 10), gatherEvery), g.wake
		leader := e.Role().Leader
		if leader == "" {
			voices, err := g.ask(e)
			one := e.warnOfStrangers(voices)
			v := look(g.backs, voices)
			last := e.lastIndex()
			if last == 0 {
				led = time.Now()
			}
			switch {
			case last == 0 && one:
				if soon := a.decide(v, err); soon >= 0 {
					attempt, wait = 0, soon
				}
			case time.Since(led) > electedIn && e.unfounded(last, voices) && e.takeBack(last):
				g.stand(e)
				attempt, wait = 0, 0
			}
		}
		if leader != "" {
			led = time.Now()
			wait, wake = gatherEvery, nil
		}
		if wait == 0 {
			continue
		}
		select {
		case <-time.After(wait):
		case <-wake:
			attempt = 0
		case <-e.stop:
			return
		}
	}
}

// assembly is how an instance that has no log comes to an ensemble.
type assembly struct {
	*gathering
	e       *Ensemble
	began   time.Time
	was     standing
	since   time.Time // when things came to stand so, or whom it backs has asked last
	invited time.Time // when an ensemble was met; zero if there is none
}

// standing is what has to stay as it is for foundingPatience.
type standing struct {
	founder string
	present bool // that is
}

// decide does what is to be done, and returns when the others are to be asked again, less than 0 for some time.
func (a *assembly) decide(v view, err error) time.Duration {
	e := a.e
	self := strings.HasSuffix(a.backs.founder, e.store.StorageID)
	now := standing{founder: a.backs.founder, present: v.present}
	if now != a.was {
		a.was, a.since = now, time.Now()
	}
	if at := a.heardFrom(a.backs.addr); !self && at.After(a.since) {
		a.since = at
	}
	switch v.next(self, a.backs, e.cfg.Voters, time.Since(a.since) >= foundingPatience) {
	case yields:
		a.back(backing{founder: v.elder.founder, addr: v.elder.addr, votes: a.backs.votes}, false)
		return 0
	case rises:
		a.lost = a.backs.storage()
		a.stand(e)
		return 0
	case founds:
		if err == nil { // else it does not know whom it has to ask
			e.foundWith(v.with)
			a.since = time.Now() // from now on it waits to be elected
			return foundedIn
		}
	}
	switch {
	case len(v.settled) == 0:
		a.invited = time.Time{}
	case a.invited.IsZero():
		a.invited = time.Now()
		return foundedIn // who was founded with just now is sent the log meanwhile
	case time.Since(a.invited) >= foundedIn:
		a.join(e, v.settled)
	}
	a.tell(&v, err)
	return -1
}

// tell says what this instance waits for.
func (a *assembly) tell(v *view, err error) {
	why := fmt.Sprintf("it takes %d instances, and %d agree", a.e.cfg.Voters, len(v.with)+1)
	if len(v.silent) > 0 {
		why += "; an address that does not answer may have an ensemble, so start it or take it off the list"
	}
	switch {
	case err != nil:
		why = "the other instances cannot be looked up: " + err.Error()
	case len(v.settled) > 0:
		return // it joins them, and join says what is in the way
	}
	for _, one := range slices.Concat(v.silent, v.apart) {
		why += "; " + one.obstacle()
	}
	a.e.lack(a.began, "no ensemble is founded yet", "why", why)
}

// heardFrom returns when somebody has asked last, if that was lately. That one has heard what this instance said, and may count on it.
func (g *gathering) heardFrom(addr string) time.Time {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.also[addr]
}

// join has this instance added to the ensemble of those who are settled.
func (g *gathering) join(e *Ensemble, settled []string) {
	g.back(backing{addr: settled[0]}, true) // so that others hear of the ensemble who are not shown it
	asked := time.Now()
	e.join(func() []string {
		if time.Since(asked) > heardFor {
			voices, _ := g.ask(e)
			settled, asked = look(g.backs, voices).settled, time.Now()
		}
		return settled[:min(len(settled), 3)] // each takes it to the leader
	})
	g.stand(e)
}

// foundWith founds an ensemble with some of those that back this instance, as many as are to vote.
func (e *Ensemble) foundWith(others []Peer) {
	voters := append([]Peer{{ID: e.cfg.ID, Voter: true}}, others[:min(len(others), e.cfg.Voters-1)]...)
	e.peers.mu.Lock()
	for _, p := range voters[1:] {
		e.peers.hints[p.ID] = p.Addr
	}
	e.peers.mu.Unlock()
	err := e.found(voters)
	if err == raft.ErrCantBootstrap {
		err = e.foundAgain(voters)
	}
	if err == nil { // else an ensemble has found this member
		e.begin()
		e.firstElection([]string{e.cfg.ID}) // nobody else has the entry
	}
}

// warnOfStrangers looks whether all belong to one ensemble. Nobody can say which of two is right.
func (e *Ensemble) warnOfStrangers(voices []voice) (one bool) {
	at := map[string][]string{}
	if mine := e.cluster(); mine != "" {
		at[mine] = []string{e.cfg.Advertise}
	}
	for _, v := range voices {
		if of := v.who.Cluster; of != "" {
			at[of] = append(at[of], v.addr)
		}
	}
	if len(at) <= 1 {
		return true
	}
	e.logRivals(at)
	return false
}
