// SPDX-License-Identifier: Apache-2.0

package zoocfg

import (
	"math"
	"slices"
	"strings"
)

// Quorum is the rule by which a ZooKeeper ensemble decides whether a set of
// servers can acknowledge a write. The servers are divided into groups, and a
// quorum needs more than half of the weight in more than half of the groups.
//
// Each element of the slice is one group, and maps server IDs to their weights.
// Servers with the weight 0 are left out.
type Quorum []map[string]int

// ReadQuorum returns the quorum rule for the given servers, as defined by the
// settings group.N and weight.N. It leaves these settings among those that Rest
// returns, because zk's members do not use groups or weights for their own
// votes.
func (c *Config) ReadQuorum(servers []Server) (Quorum, error) {
	weights := map[string]int{}
	var voters []string
	for _, s := range servers {
		if !s.Observer {
			weights[s.ID], voters = 1, append(voters, s.ID)
		}
	}
	var groups [][]string
	for _, s := range c.rest {
		kind, number, _ := strings.Cut(s.Key, ".")
		switch id, _ := parseID(number); {
		case kind == "group":
			group, err := parseGroup(s)
			if err != nil {
				return nil, err
			}
			groups = append(groups, group)
		case kind == "weight" && slices.Contains(voters, id):
			weight, err := s.Int(0, math.MaxInt32)
			if err != nil {
				return nil, err
			}
			weights[id] = weight
		}
	}
	if groups == nil {
		groups = [][]string{voters}
	}
	var q Quorum
	for _, ids := range groups {
		group := map[string]int{}
		for _, id := range ids {
			if weights[id] > 0 {
				group[id] = weights[id]
			}
		}
		if len(group) > 0 {
			q = append(q, group)
		}
	}
	return q, nil
}

func parseGroup(s Setting) (ids []string, err error) {
	for text := range strings.SplitSeq(strings.TrimRight(s.Value, ":"), ":") {
		id, ok := parseID(strings.TrimSpace(text))
		if !ok {
			return nil, s.Errorf("%q is not a list of servers, such as 1:2:3%s", s.Value, commentHint(s.Value))
		}
		ids = append(ids, id)
	}
	return ids, nil
}

// IsMajority reports whether q is a simple majority, with a single group in
// which every voter has the weight 1.
func (q Quorum) IsMajority() bool {
	for _, group := range q {
		for _, weight := range group {
			if weight != 1 {
				return false
			}
		}
	}
	return len(q) <= 1
}

// Among reports whether the servers for which match returns true form a quorum.
func (q Quorum) Among(match func(id string) bool) bool {
	won := 0
	for _, group := range q {
		var have, total int64
		for id, weight := range group {
			total += int64(weight)
			if match(id) {
				have += int64(weight)
			}
		}
		if 2*have > total {
			won++
		}
	}
	return 2*won > len(q)
}
