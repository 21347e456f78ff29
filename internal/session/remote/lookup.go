// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"context"
	"fmt"
	"time"
)

// sourcePatience is how long the user's callbacks, Dialer.Servers and
// Dialer.Auth, may take to return addresses or credentials.
const sourcePatience = 5 * time.Second

// lookup is one call of Dialer.Servers, running in the background. It can
// outlive the connection attempt that started it, so that the result of a slow
// discovery is eventually used. In the meantime, the client dials the addresses
// that it already knows.
type lookup struct {
	limit  time.Duration
	cancel context.CancelFunc
	done   chan struct{} // closed when the fields below are set
	found  []string
	err    error
}

// lookUp starts a lookup unless one is already running, and waits for its
// result. If ctx is done first, lookUp returns an error and leaves the lookup
// running.
func (r *rotation) lookUp(ctx context.Context) ([]string, error) {
	if r.lookup == nil {
		deadline, _ := ctx.Deadline()
		limit := max(sourcePatience, time.Until(deadline))
		life, cancel := context.WithTimeout(context.WithoutCancel(ctx), limit)
		l := &lookup{limit: limit, cancel: cancel, done: make(chan struct{})}
		r.lookup = l
		go func() {
			defer close(l.done)
			l.found, l.err = r.Servers(life)
			if l.err != nil && life.Err() != nil {
				l.err = fmt.Errorf("no answer in time, and the limit is %v: %w", limit.Round(time.Second), l.err)
			}
		}()
	}
	select {
	case <-r.lookup.done:
		defer r.endLookup()
		r.current = r.lookup.err == nil && len(r.lookup.found) > 0
		return r.lookup.found, r.lookup.err
	case <-ctx.Done():
		return nil, fmt.Errorf("no answer yet, and the limit is %v", r.lookup.limit.Round(time.Second))
	}
}

// endLookup cancels the running lookup, if there is one, and waits for it to
// return.
func (r *rotation) endLookup() {
	if r.lookup != nil {
		r.lookup.cancel()
		<-r.lookup.done
		r.lookup = nil
	}
}
