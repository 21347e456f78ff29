// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"context"
	"time"

	"github.com/zk/zk/internal/session"
)

// TimeAhead implements session.Backend. The reply to every KindSync carries the
// value of TimeAhead, and a KindSync without a read option waits for nothing.
func (s *Session) TimeAhead(ctx context.Context, at session.Target) (time.Duration, error) {
	c, err := s.link.callWhenRoom(ctx, &Request{Kind: KindSync}, &s.link.syncsTaken, s.Timeout)
	if err != nil {
		return 0, s.wrap(at, err)
	}
	return time.Duration(c.reply.N), nil
}
