// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"context"
	"errors"
	"time"
)

// sourcePatience is how long a program's function may take to return addresses
// or credentials.
const sourcePatience = 5 * time.Second

var errSlowLookup = errors.New("no answer yet")

// lookup is one call of Dialer.Servers. It outlasts the attempt that began it, so
// that a slow discovery is heard in the end, and the known addresses are dialed
// meanwhile.
type lookup struct {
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
		life, cancel := context.WithTimeout(context.WithoutCancel(ctx), max(sourcePatience, time.Until(deadline)))
		l := &lookup{cancel: cancel, done: make(chan struct{})}
		r.lookup = l
		go func() {
			defer close(l.done)
			l.found, l.err = r.Servers(life)
		}()
	}
	select {
	case <-r.lookup.done:
		defer r.endLookup()
		return r.lookup.found, r.lookup.err
	case <-ctx.Done():
		return nil, errSlowLookup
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
