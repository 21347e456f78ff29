// SPDX-License-Identifier: Apache-2.0

package ensemble

import (
	"time"

	"github.com/zk/zk/internal/ensemble/bootstrap"
	"github.com/zk/zk/internal/state"
)

// Role is a member's role in its ensemble, such as leader or follower.
type Role uint8

// These are the roles. Their values are the same as those of zk.Role, and
// members send them to each other.
const (
	RoleFollower  Role = 0
	RoleCandidate Role = 1
	RoleLeader    Role = 2
	RoleNonVoter  Role = 3
	RoleStopped   Role = 4
	RoleUnknown   Role = 255
)

// RoleInfo is a member's role, together with its current term and leader.
type RoleInfo struct {
	Role   Role
	Term   uint64
	Leader string // "" if unknown
}

// Peer is a member's ID and address.
type Peer = bootstrap.Peer

// MemberInfo describes one member of the ensemble.
type MemberInfo struct {
	Peer
	Role     Role
	Applied  state.Zxid
	LastSeen time.Time // zero if the member did not answer
	Client   string    // the address at which the member serves clients
	ShutDown bool      // the member is an observer that has shut down gracefully, and so does not answer
	Zone     string
	Lag      int64 // how many requests another member has applied that this member has not
	Behind   bool  // the member answers, but does not keep up with the log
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
