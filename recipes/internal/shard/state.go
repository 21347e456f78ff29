// SPDX-License-Identifier: Apache-2.0

package shard

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/util/zkpath"
)

// state is the decoded form of a group's znodes, as of one zxid. To update it,
// call apply for each znode that has changed, and then derive.
type state struct {
	*Layout

	entries  map[string]entry          // by shard
	queues   map[string][]contender    // by shard, the holder first
	locksOf  map[string]int            // the number of contenders of each run
	byName   map[string]member         // by the name of the znode
	seats    map[string]seat           // by run
	failures map[failure]struct{}      // of all runs
	parts    map[digest]map[int]string // the stored parts of each list
	keys     keyRecord                 // zero if it is missing or cannot be decoded
	keysStat zk.Stat                   // zero if it is missing

	version      int  // counts the changes that a Fleet shows
	partsVersion int  // counts the changes to parts
	groupVersion int  // counts the calls of derive
	regrouped    bool // a change calls for derive

	// derive computes the remaining fields.
	members []member         // sorted by ID, then by token
	elected string           // the run with the oldest seat
	legacy  bool             // some member follows no plan
	known   map[digest]*List // the lists that are in use and complete
	offered []digest         // the known lists that members have, sorted
	items   []string         // the union of those lists
}

// contender is a znode that holds or waits for a shard's lock.
type contender struct {
	lockData
	seq     int64
	token   zk.Token
	session zk.SessionID // 0 for a stray znode, which blocks the lock but does not hold it
}

func newState(l *Layout) *state {
	return &state{
		Layout: l, entries: map[string]entry{}, queues: map[string][]contender{}, locksOf: map[string]int{},
		byName: map[string]member{}, seats: map[string]seat{}, failures: map[failure]struct{}{},
		parts: map[digest]map[int]string{},
	}
}

// apply records that a znode has changed from old to z. One of the two is zero
// if the znode was created or deleted. apply returns the shard whose entry or
// lock has changed, if any.
func (s *state) apply(old, z zk.Znode) (item string) {
	path, gone := cmp.Or(z.Path, old.Path), z.Path == ""
	dir, name := zkpath.Split(path)
	switch {
	case dir == s.shards:
		item = name
		put(s.entries, item, parseEntry(z.Data), !gone)
	case zkpath.Parent(dir) == s.locks && layout.Lock.Contends(name):
		item = zkpath.Base(dir)
		before := s.server(item)
		s.applyContender(item, path, z)
		if s.server(item) == before {
			return item
		}
	case dir == s.failed:
		put(s.failures, parseFailure(name), struct{}{}, !gone)
	case dir == s.party:
		m, ok := s.parseMember(z)
		put(s.byName, name, m, ok)
		s.regrouped = true
	case dir == s.hosts:
		st := seat{token: zk.Token(z.Stat.Czxid)}
		json.Unmarshal([]byte(z.Data), &st) // a seat counts for the election whatever its data
		put(s.seats, name, st, z.Stat.EphemeralOwner != 0 && layout.IsHex(name, runDigits))
		s.regrouped = true
	case dir == s.lists:
		s.applyPart(name, z)
		s.partsVersion++
		s.regrouped = true
	case path == s.Layout.keys:
		s.keys, s.keysStat, s.regrouped = parseKeys(z.Data), z.Stat, true
	default:
		return ""
	}
	s.version++
	return item
}

// put stores v under k if present is true, and otherwise deletes k.
func put[K comparable, V any](m map[K]V, k K, v V, present bool) {
	if present {
		m[k] = v
	} else {
		delete(m, k)
	}
}

func (s *state) applyContender(item, path string, z zk.Znode) {
	c := contender{token: zk.Token(z.Stat.Czxid), session: z.Stat.EphemeralOwner}
	c.seq, _ = zkpath.Sequence(path)
	queue := s.queues[item]
	i, found := slices.BinarySearchFunc(queue, c, func(a, b contender) int { return cmp.Compare(a.seq, b.seq) })
	if found {
		c.Run = queue[i].Run // in case Revoke has overwritten the data
		s.countLock(queue[i], -1)
		queue = slices.Delete(queue, i, i+1)
	}
	if z.Path != "" {
		json.Unmarshal([]byte(z.Data), &c.lockData) // kazoo stores other data
		s.countLock(c, 1)
		queue = slices.Insert(queue, i, c)
	}
	put(s.queues, item, queue, len(queue) > 0)
}

func (s *state) countLock(c contender, n int) {
	if c.session != 0 {
		n += s.locksOf[c.Run]
		put(s.locksOf, c.Run, n, n > 0)
	}
}

func (s *state) applyPart(name string, z zk.Znode) {
	d, i, ok := parsePartName(name)
	if !ok {
		return
	}
	parts := s.parts[d]
	if parts == nil {
		parts = map[int]string{}
	}
	put(parts, i, z.Data, z.Path != "")
	put(s.parts, d, parts, len(parts) > 0)
}

// derive brings the derived fields up to date. own is a list that need not be
// read from its parts, or nil. derive reports whether the known lists, or those
// that members have, are now different ones.
func (s *state) derive(own *List) (relisted bool) {
	s.regrouped = false
	s.groupVersion++
	s.members = slices.SortedFunc(maps.Values(s.byName), func(a, b member) int {
		return cmp.Or(strings.Compare(a.id, b.id), cmp.Compare(a.token, b.token))
	})
	s.legacy = slices.ContainsFunc(s.members, func(m member) bool { return m.run == "" })
	s.elected = ""
	for run, st := range s.seats {
		if s.elected == "" || st.token < s.seats[s.elected].token {
			s.elected = run
		}
	}

	known := map[digest]*List{0: nil}
	learn := func(d digest) bool {
		if _, tried := known[d]; !tried {
			switch {
			case s.known[d] != nil:
				known[d] = s.known[d]
			case own != nil && own.digest == d:
				known[d] = own
			default:
				known[d] = joinParts(d, s.parts[d])
			}
		}
		return known[d] != nil
	}
	learn(s.keys.list)
	learn(s.keys.next)
	var offered []digest
	for _, m := range s.members {
		if m.run != "" && learn(m.list) {
			offered = append(offered, m.list)
		}
	}
	slices.Sort(offered)
	offered = slices.Compact(offered)
	relisted = !maps.Equal(known, s.known)
	s.known = known
	if slices.Equal(offered, s.offered) {
		return relisted
	}
	s.offered, s.items = offered, nil
	for _, d := range offered {
		s.items = append(s.items, known[d].names...)
	}
	slices.Sort(s.items)
	s.items = slices.Compact(s.items)
	return true
}

// offers reports whether some member has the shard in its list.
func (s *state) offers(item string) bool {
	_, found := slices.BinarySearch(s.items, item)
	return found
}

// staying returns the members that follow the plan, and are not leaving.
func (s *state) staying() []member {
	return slices.DeleteFunc(slices.Clone(s.members), func(m member) bool {
		return m.run == "" || s.seats[m.run].Leaving != 0
	})
}

// Holder describes the holder of a shard's lock. Its Token is 0 if there is
// none.
type Holder struct {
	Item, ID, Addr string
	Token          zk.Token
	Session        zk.SessionID
	Revoked        bool // Revoke has overwritten its address, so it is giving the shard up

	// Serving says that its Do admits requests, as far as the tree shows. The
	// listing, the metric and the Fleet all go by this field.
	Serving bool
}

func (s *state) holder(item string) Holder {
	queue := s.queues[item]
	if len(queue) == 0 || queue[0].session == 0 {
		return Holder{Item: item}
	}
	c := queue[0]
	h := Holder{Item: item, ID: c.ID, Addr: c.Addr, Token: c.token, Session: c.session}
	if h.ID == "" {
		h.ID = s.idOf(c.session)
		h.Revoked = slices.ContainsFunc(s.members, func(m member) bool { return m.session == c.session && m.run != "" })
	}
	h.Serving = !c.Unserved && !h.Revoked
	return h
}

// idOf returns the ID under which a session has joined the group, or "" unless
// there is exactly one such ID. kazoo does not store its ID in a shard's lock.
func (s *state) idOf(session zk.SessionID) (id string) {
	for _, m := range s.members {
		if m.session == session {
			if id != "" {
				return ""
			}
			id = m.id
		}
	}
	return id
}

// server returns the token of the holder that serves a shard, or 0.
func (s *state) server(item string) zk.Token {
	if h := s.holder(item); h.Serving {
		return h.Token
	}
	return 0
}

// planned returns a copy of the IDs that the plan names for a shard.
func (s *state) planned(item string) []string {
	e := s.entries[item]
	if e.ids != nil || e.owner == 0 || e.owner == nobody {
		return slices.Clone(e.ids)
	}
	for _, m := range s.members {
		if hashID(m.id) == e.owner {
			return []string{m.id}
		}
	}
	return nil
}

// failsAsPlanned reports whether a shard has failed to load on its planned owner.
func (s *state) failsAsPlanned(item string) bool {
	owner := first(s.planned(item))
	return slices.ContainsFunc(s.members, func(m member) bool {
		_, failed := s.failures[failure{m.run, Load, item}]
		return failed && m.id == owner
	})
}

// failedOn returns, for each shard, the sorted IDs of the instances on which it
// has failed at the given stage.
func (s *state) failedOn(stage Stage) map[string][]string {
	ids := map[string]string{}
	for _, m := range s.members {
		ids[m.run] = m.id
	}
	all := map[string][]string{}
	for f := range s.failures {
		if id := ids[f.run]; f.stage == stage && id != "" {
			all[f.item] = append(all[f.item], id)
		}
	}
	for item, list := range all {
		slices.Sort(list)
		all[item] = slices.Compact(list)
	}
	return all
}

// Fleet implements recipes.Fleet.
type Fleet struct {
	Items    []string
	Hosts    map[string]Host
	Plan     map[string][]string
	Serving  map[string]string
	Failed   map[string][]string
	Retrying map[string]string
}

// Host implements recipes.Host.
type Host struct {
	Addr    string
	Data    string
	Leaving bool
	Missing []string
}

// fleet returns a Fleet that shares no memory with s, and whose hosts are those
// of the given members that follow the plan.
func (s *state) fleet(members []member) Fleet {
	f := Fleet{
		Items: slices.Clone(s.items), Hosts: map[string]Host{}, Failed: s.failedOn(Load), Retrying: map[string]string{},
		Plan: make(map[string][]string, len(s.items)), Serving: make(map[string]string, len(s.items)),
	}
	missing := map[digest][]string{}
	for _, m := range members {
		if m.run == "" {
			continue
		}
		if _, ok := missing[m.list]; !ok {
			missing[m.list] = nil
			if l := s.known[m.list]; len(l.all()) < len(s.items) {
				missing[m.list] = slices.DeleteFunc(slices.Clone(s.items), l.has)
			}
		}
		st := s.seats[m.run]
		f.Hosts[m.id] = Host{st.Addr, st.Data, st.Leaving != 0, missing[m.list]} // the newest member with the ID wins
	}
	for _, item := range s.items {
		h := s.holder(item)
		if h.Serving {
			f.Serving[item] = h.ID
		}
		if ids := s.planned(item); ids != nil {
			f.Plan[item] = ids
		} else if s.entries[item].owner == 0 && h.ID != "" {
			f.Plan[item] = []string{h.ID} // so that a lost or damaged entry moves nothing
		}
	}
	for item, ids := range s.failedOn(Work) {
		if id := first(f.Plan[item]); slices.Contains(ids, id) {
			f.Retrying[item] = id
		}
	}
	return f
}
