// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"context"
	"fmt"
	"time"
)

// sourcePatience is how long a program's function may take to return addresses
// or credentials.
const sourcePatience = 5 * time.Second

// lookup is one call of Dialer.Servers. It outlasts the attempt that began it, so
// that a slow discovery is heard in the end, and the known addresses are dialed
// meanwhile.
type lookup struct {
	limit  time.Duration
	cancel context.CancelFunc
	done   chan struct{} // closed when the fields below are set
	found  []string
	err    error
}

// lookUp returns the result of the lookup that is under way, or of a new one. It
// waits until the deadline of ctx.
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

// endLookup cancels the lookup that is under way, and waits for it.
func (r *rotation) endLookup() {
	if r.lookup != nil {
		r.lookup.cancel()
		<-r.lookup.done
		r.lookup = nil
	}
}
