// SPDX-License-Identifier: Apache-2.0

package zoocfg

import (
	"math"
	"slices"
	"strings"
)

// Quorum says which of ZooKeeper's servers could acknowledge a write together: more
// than half of the weight in more than half of the groups. Each group has the
// weights of its servers, by id. None has the weight 0.
type Quorum []map[string]int

// ReadQuorum returns the quorum of the servers, by the lines group.N and weight.N.
// It does not take those, because members do not vote by them.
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

// IsMajority reports whether every voter has one vote.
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

// Among reports whether the servers that match are a quorum.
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
