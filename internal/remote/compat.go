// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"context"
	"time"

	"github.com/zk/zk/internal/state"
)

// oldVersion is the protocol version of the releases that use data format 5,
// which are those between e800c88 and f698658. Fields named Old or old mark the
// places where it differs from the current version:
//
//   - A Hello and a Welcome do not identify the ensemble, and a Welcome begins
//     with its error code.
//   - The member does not announce the addresses of other members.
//   - Messages are not paced, and a lease renewal gets only one reply.
//   - Claim operations are not supported.
const oldVersion = 1

// upgraded reports whether all members of the ensemble speak the current
// protocol version. Only releases before f698658 lack that version, and the
// ensemble stays at data format 5 as long as any member runs one of them. A
// newer format therefore proves that all members have been upgraded.
func (e Ensemble) upgraded() bool { return e.Format >= state.FormatRanges }

// sendOldHello repeats the handshake in oldVersion, for a member of a release
// before f698658.
func (l *Link) sendOldHello(ctx context.Context, hello Hello) (*Conn, Welcome, time.Time, error) {
	hello.Old = true
	return l.sendHello(ctx, hello)
}

// needsClaims reports whether c uses claims, and therefore must not be sent to
// a member of a release before f698658, which could not decode it.
func (c *call) needsClaims() bool {
	return c.Kind == KindTurn || !c.sent && state.HasClaim(c.Ops)
}
