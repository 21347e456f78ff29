// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"context"
	"time"

	"github.com/zk/zk/internal/state"
)

// oldVersion is what the releases with format 5 speak, which are those between
// e800c88 and f698658. The fields named Old or old mark where it differs:
//
//   - A Hello and a Welcome name no ensemble, and a Welcome begins with its code.
//   - The member tells no addresses of other members.
//   - Messages are not paced, and a renewal gets only one reply.
//   - There are no claims.
const oldVersion = 1

// upgraded reports whether all members know this version of the protocol. A
// member of a release before f698658 keeps its ensemble in format 5.
func (e Ensemble) upgraded() bool { return e.Format >= state.FormatRanges }

// sendOldHello asks a member of a release before f698658 again, in its version.
func (l *Link) sendOldHello(ctx context.Context, hello Hello) (*Conn, Welcome, time.Time, error) {
	hello.Old = true
	return l.sendHello(ctx, hello)
}

// needsClaims reports whether c must be kept from a member of a release before
// f698658, which could not decode it.
func (c *call) needsClaims() bool {
	return c.Kind == KindTurn || !c.sent && state.HasClaim(c.Ops)
}
