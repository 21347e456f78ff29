// SPDX-License-Identifier: Apache-2.0

package shard

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/bridge/layout"
	"github.com/zk/zk/internal/util/zkpath"
)

// Layout locates the znodes of a group. The specification describes them.
//
// Whatever changes in a znode has a fixed width or can be left out, because a
// full tree accepts only those writes to a znode that do not make it larger.
type Layout struct {
	party, locks, plan                 string
	keys, hosts, shards, lists, failed string // below plan
	memberID                           func(name, data string) (string, bool)
}

// Depth is the number of levels of a group's znodes, including its own path.
const Depth = 4

// NewLayout returns the layout of the group at path. memberID extracts an ID
// from the name and the data of a znode in the group's party.
func NewLayout(path string, memberID func(name, data string) (string, bool)) *Layout {
	plan := zkpath.Join(path, layout.ShardPlan)
	return &Layout{
		party: zkpath.Join(path, layout.ShardParty), locks: zkpath.Join(path, layout.ShardLocks), plan: plan,
		keys: plan + "/" + layout.ShardKeys, hosts: plan + "/hosts", shards: plan + "/shards", lists: plan + "/lists",
		failed: plan + "/failed", memberID: memberID,
	}
}

// Lock returns the path of a shard's lock.
func (l *Layout) Lock(item string) string { return l.locks + "/" + item }

const (
	// followerMark begins the name of a member that follows the plan. It is
	// "plan" in hexadecimal, so to other members it is part of a random name.
	followerMark = "706c616e"

	// runDigits is the length of the name of a run, meaning one call of Run. The
	// name connects an instance's member, seat, locks and failures.
	runDigits = 24

	// itemsMark separates the ID from the digest of the list in a member's data.
	itemsMark = " items:"
)

// digest identifies a list of shards or an instance's ID. 0 stands for none.
type digest uint64

const digestDigits = 16

func (d digest) String() string { return fmt.Sprintf("%016x", uint64(d)) }

// parseDigest returns 0 unless text is a hexadecimal number.
func parseDigest(text string) digest {
	d, err := strconv.ParseUint(text, 16, 64)
	if err != nil {
		return 0
	}
	return digest(d)
}

// member is a znode in the party.
type member struct {
	id      string
	token   zk.Token
	session zk.SessionID
	run     string // "" if it follows no plan
	list    digest // 0 if it publishes none, as with kazoo
}

func (l *Layout) parseMember(z zk.Znode) (m member, ok bool) {
	name := zkpath.Base(z.Path)
	id, ok := l.memberID(name, z.Data)
	if !ok || z.Stat.EphemeralOwner == 0 {
		return m, false
	}
	m = member{id: id, token: zk.Token(z.Stat.Czxid), session: z.Stat.EphemeralOwner}
	if rest, ok := strings.CutPrefix(name, followerMark); ok {
		m.run = rest[:runDigits]
	}
	if text, ok := strings.CutPrefix(z.Data, id+itemsMark); ok {
		m.list = parseDigest(text)
	}
	return m, true
}

// seat is the znode with which a run takes part in planning. Unlike the run's
// member, it stays until the run has released all its locks.
type seat struct {
	Addr    string `json:"addr,omitempty"`
	Data    string `json:"data,omitempty"`
	Planner bool   `json:"planner,omitempty"`
	Leaving int    `json:"leaving"` // 0 or 1
	List    string `json:"list"`    // the digest of its list, which must not be deleted
	Ack     string `json:"ack"`     // the Mzxid of the last keyRecord that it has acknowledged

	token zk.Token
}

func (s seat) encode() []byte {
	data, _ := json.Marshal(s) // a struct of strings and numbers always encodes
	return data
}

// lockData is the data of a contender for a shard's lock.
type lockData struct {
	ID       string `json:"id"`
	Addr     string `json:"addr,omitempty"`
	Run      string `json:"run,omitempty"`
	Unserved bool   `json:"loading"` // the holder is loading the shard, or is slow to hand it over
}

// entry is the part of the plan that concerns one shard.
type entry struct {
	owner digest   // the hash of the first ID, which is all that a full tree may have had room for
	ids   []string // nil if they were left out, or if the plan names nobody
	size  int      // of the znode's data
}

// nobody is the owner of a shard that the plan leaves out on purpose.
var nobody = hashID("")

func hashID(id string) digest { return digest(weight(id, "")) }

func first(ids []string) string {
	if len(ids) == 0 {
		return ""
	}
	return ids[0]
}

func encodeEntry(ids []string) string {
	return strings.Join(append([]string{hashID(first(ids)).String()}, ids...), "/")
}

// parseEntry returns an entry whose owner is 0 if data cannot be decoded.
func parseEntry(data string) entry {
	e := entry{size: len(data)}
	switch fields := strings.Split(data, "/"); {
	case len(fields[0]) != digestDigits:
	case len(fields) == 1:
		e.owner = parseDigest(fields[0])
	case parseDigest(fields[0]) == hashID(fields[1]):
		e.owner, e.ids = hashID(fields[1]), fields[1:]
	}
	return e
}

// keyRecord says which list maps keys to shards.
type keyRecord struct {
	list digest // 0 before the first list has taken effect
	next digest // the list that is about to take effect, or 0
}

func (k keyRecord) encode() []byte { return []byte(k.list.String() + " " + k.next.String()) }

// parseKeys returns the zero record if data cannot be decoded.
func parseKeys(data string) keyRecord {
	list, next, _ := strings.Cut(data, " ")
	if k := (keyRecord{parseDigest(list), parseDigest(next)}); string(k.encode()) == data {
		return k
	}
	return keyRecord{}
}

func (l *Layout) partPath(d digest, i int) string {
	return l.lists + "/" + d.String() + "-" + strconv.Itoa(i)
}

func parsePartName(name string) (d digest, i int, ok bool) {
	head, tail, _ := strings.Cut(name, "-")
	i, err := strconv.Atoi(tail)
	d = parseDigest(head)
	return d, i, err == nil && name == d.String()+"-"+strconv.Itoa(i)
}

// Stage says which of the user's functions has failed for a shard.
type Stage string

// These are the stages of a shard's life on an instance.
const (
	Load Stage = "load"
	Work Stage = "work"
)

// failure is a znode with which a run reports that a shard has failed there.
type failure struct {
	run   string
	stage Stage
	item  string
}

func (l *Layout) failurePath(f failure) string {
	return l.failed + "/" + f.run + "-" + string(f.stage) + "-" + f.item
}

func parseFailure(name string) failure {
	run, rest, _ := strings.Cut(name, "-")
	stage, item, _ := strings.Cut(rest, "-")
	return failure{run, Stage(stage), item}
}
