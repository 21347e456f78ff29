// SPDX-License-Identifier: Apache-2.0

package raftstore

import (
	"errors"
	"strings"

	"github.com/hashicorp/raft"
)

// IsGenerated reports whether id looks like a member ID that [Store.Boot] has
// generated.
func IsGenerated(id string) bool {
	return len(id) == len(randomName()) && strings.Trim(id, "abcdefghijklmnopqrstuvwxyz234567") == ""
}

// rename changes a member's generated ID to id, provided that the member is the
// only one in its ensemble. This lets an ensemble that began as a single member
// without a configured ID grow into one with a list of named peers.
//
// A rename has two steps. First, this method appends a raft configuration with
// the new ID directly to the log. That commits the configuration, because the
// member's disk is the whole quorum. Second, Boot stores the new ID. If the
// process crashes between the steps, the next call to rename finds the
// configuration already in the log, and only the second step remains.
func (s *Store) rename(ident Identity, id string) error {
	refusal := &IdentityError{Have: ident.ID, Want: id}
	if !s.renames || !IsGenerated(ident.ID) {
		return refusal
	}
	renamed := raft.Server{ID: raft.ServerID(id), Address: raft.ServerAddress(ident.Storage)}
	switch servers, err := s.newestServers(); {
	case err != nil:
		return errors.Join(refusal, err)
	case len(servers) == 1 && servers[0] == renamed:
		return nil
	case len(servers) != 1 || string(servers[0].ID) != ident.ID && servers[0].Address != renamed.Address:
		return refusal
	}
	index, term := s.Last()
	return s.append([]*raft.Log{{
		Index: index + 1, Term: term, Type: raft.LogConfiguration,
		Data: raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{renamed}}),
	}})
}

// newestServers returns the servers of the configuration that raft would start
// with. That is the newest configuration in the log, or else the configuration
// of the newest snapshot.
func (s *Store) newestServers() (servers []raft.Server, err error) {
	err = s.Guard(func() error { // raft panics if it cannot decode a configuration
		for first, i := s.bounds(); i >= max(first, 1); i-- {
			var l raft.Log
			if err := s.ReadLog(i, &l); err != nil {
				return err
			}
			if l.Type == raft.LogConfiguration {
				servers = raft.DecodeConfiguration(l.Data).Servers
				return nil
			}
		}
		if s.snapshots == nil {
			return nil
		}
		metas, err := s.snapshots.List()
		if len(metas) > 0 {
			servers = metas[0].Configuration.Servers
		}
		return err
	})
	return servers, err
}
