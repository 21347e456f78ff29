// SPDX-License-Identifier: Apache-2.0

// Package shardjson lists the shards of a Partitioner for an operator, in the
// form that the REST API, the console and zkctl share.
package shardjson

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// These are the states of a shard.
const (
	Serving = "serving"  // the holder of its lock serves it
	Loading = "loading"  // the holder of its lock has not loaded it yet, or is slow to hand it over
	Unowned = "unowned"  // nobody holds its lock, although somebody should
	LeftOut = "left-out" // nobody holds its lock, and the plan wants it that way
)

// Shard is the JSON form of a [recipes.ShardStatus].
type Shard struct {
	Name    string   `json:"name"`
	State   string   `json:"state"`
	Owner   string   `json:"owner,omitempty"`
	Addr    string   `json:"addr,omitempty"`
	Fencing zk.Token `json:"fencingToken,omitempty"`
	Planned []string `json:"planned,omitempty"`
	Failed  []string `json:"failed,omitempty"`
}

func shardOf(st recipes.ShardStatus) Shard {
	s := Shard{Name: st.Item, Owner: st.ID, Addr: st.Addr, Fencing: st.Token, Planned: st.Planned, Failed: st.Failed}
	switch {
	case st.Serving:
		s.State = Serving
	case st.Token != 0:
		s.State = Loading
	case st.LeftOut:
		s.State = LeftOut
	default:
		s.State = Unowned
	}
	return s
}

// Counts describes all shards of a Partitioner, whatever the [Filter].
type Counts struct {
	Total    int `json:"total"`
	Unserved int `json:"unserved"`
	LeftOut  int `json:"leftOut"`
	Owners   int `json:"owners"` // the number of instances that hold a shard
}

// Instance is an instance that holds the locks of some shards.
type Instance struct {
	ID     string `json:"id"`
	Addr   string `json:"addr,omitempty"`
	Shards int    `json:"shards"`
}

// Listing is the result of [List].
type Listing struct {
	Counts
	Instances []Instance `json:"instances"`      // whatever the Filter
	Shards    []Shard    `json:"shards"`         // sorted by name, with numbers in numeric order
	Next      string     `json:"next,omitempty"` // Filter.After for the next page
}

// Filter selects the shards of a [Listing]. The zero value selects all.
type Filter struct {
	Unserved bool   // only the shards that should be served, but are not
	Match    string // only those whose name, owner, address or planned instances contain this, in any case
	After    string // only those whose name sorts after this one
	Limit    int    // the size of a page, or 0 for no limit
}

func (f Filter) selects(st recipes.ShardStatus) bool {
	if compareNames(st.Item, f.After) <= 0 || f.Unserved && !st.Unserved() {
		return false
	}
	text := strings.ToLower(f.Match)
	contains := func(s string) bool { return strings.Contains(strings.ToLower(s), text) }
	return contains(st.Item) || contains(st.ID) || contains(st.Addr) || slices.ContainsFunc(st.Planned, contains)
}

// List returns the shards of the Partitioner at path. If there are none at all,
// it fails with zk.ErrNoNode, so that a mistyped path does not look like a
// Partitioner whose shards are all served.
func List(ctx context.Context, s *zk.Session, path string, f Filter) (Listing, error) {
	all, err := (&recipes.Partitioner{Session: s, Path: path}).Shards(ctx)
	if err != nil {
		return Listing{}, err
	}
	if len(all) == 0 {
		why := errors.New("no Partitioner has shards at this path: its instances may all have stopped")
		return Listing{}, &zk.Error{Op: "shards", Path: path, Code: zk.ErrNoNode, Err: why}
	}
	slices.SortFunc(all, func(a, b recipes.ShardStatus) int { return compareNames(a.Item, b.Item) })
	l := summarize(all)
	for _, st := range all {
		if !f.selects(st) {
			continue
		}
		if f.Limit > 0 && len(l.Shards) == f.Limit {
			l.Next = l.Shards[f.Limit-1].Name
			break
		}
		l.Shards = append(l.Shards, shardOf(st))
	}
	return l, nil
}

// summarize returns a Listing that has the counts, but no shards yet.
func summarize(all []recipes.ShardStatus) Listing {
	c, owners := Counts{Total: len(all)}, map[string]Instance{}
	for _, st := range all {
		if st.Unserved() {
			c.Unserved++
		}
		if st.Token != 0 {
			owners[st.ID] = Instance{st.ID, st.Addr, owners[st.ID].Shards + 1}
		} else if st.LeftOut {
			c.LeftOut++
		}
	}
	c.Owners = len(owners)
	instances := slices.AppendSeq([]Instance{}, maps.Values(owners))
	slices.SortFunc(instances, func(a, b Instance) int { return compareNames(a.ID, b.ID) })
	return Listing{Counts: c, Instances: instances, Shards: []Shard{}}
}
