// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"fmt"
	"testing"

	"github.com/hashicorp/raft"
)

func TestDepartedFollowersAreForgotten(t *testing.T) {
	disk := raft.NewInmemStore()
	s, err := Open(Config{Log: disk, Stable: disk, Fail: func(err error) { t.Error(err) }})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	r := &role{state: raft.Leader}
	s.Lead("a", r)
	for i := range 3 {
		pod := raft.ServerID(fmt.Sprint("pod-", i))
		r.servers = serversOf("a", "b", pod)
		for _, id := range []raft.ServerID{"b", pod} {
			if err := s.Stored(id, 1, 7); err != nil {
				t.Fatal(err)
			}
		}
	}
	if got := fmt.Sprint(s.async.stored); got != "map[b:7 pod-2:7]" {
		t.Errorf("got %v, want only b and pod-2, at 7", got)
	}
}
