// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"time"

	"github.com/zk/zk/internal/ensemble/bootstrap"
	"github.com/zk/zk/internal/state"
)

// Role is what a member is in its ensemble.
type Role uint8

// The roles, by the numbers of zk.Role, which members tell each other.
const (
	RoleFollower  Role = 0
	RoleCandidate Role = 1
	RoleLeader    Role = 2
	RoleNonVoter  Role = 3
	RoleStopped   Role = 4
	RoleUnknown   Role = 255
)

// RoleInfo is a member's role, and whom it follows.
type RoleInfo struct {
	Role   Role
	Term   uint64
	Leader string // "" if unknown
}

// Peer is a member's id and address.
type Peer = bootstrap.Peer

// MemberInfo is what is known of one member.
type MemberInfo struct {
	Peer
	Role     Role
	Applied  state.Zxid
	LastSeen time.Time // zero if it did not answer
	Client   string    // where it serves clients
	ShutDown bool      // an observer that does not answer, because it has shut down gracefully
	Zone     string
	Lag      int64 // requests that another member has applied, and this one has not
	Behind   bool  // it answers, but does not keep up
}

// OpInfo describes one write.
type OpInfo struct {
	Op        string
	Bytes     int
	Took      time.Duration
	Forwarded bool
	Code      state.Code
}

// SnapshotInfo describes one snapshot.
type SnapshotInfo struct {
	Zxid  state.Zxid
	Bytes int64
	Took  time.Duration
	Err   error
}
