// SPDX-License-Identifier: Apache-2.0

package zkcertmagic

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/caddyserver/certmagic"

	"github.com/zk/zk"
)

const (
	// handshakePatience is how long a handshake waits for what it can do without.
	handshakePatience = 2 * time.Second

	// probeInterval is the time between the handshakes that wait during an outage.
	probeInterval = 10 * time.Second
)

var errNoAnswer = fmt.Errorf("zkcertmagic: %w: handshakes must not wait for a quorum", zk.ErrUnavailable)

// outage remembers that the ensemble does not answer, so that only one handshake
// in a while waits to find out whether it is back.
type outage struct {
	mu        sync.Mutex // guards the field below
	nextProbe time.Time  // zero while the ensemble answers
}

// bound calls fn, and during a TLS handshake is limit.
func (o *outage) bound(ctx context.Context, fn func(context.Context) error) error {
	if ctx == nil || ctx.Value(certmagic.ClientHelloInfoCtxKey) == nil {
		return fn(ctx)
	}
	return o.limit(ctx, fn)
}

// limit calls fn, but returns errNoAnswer instead of waiting for a quorum.
func (o *outage) limit(ctx context.Context, fn func(context.Context) error) error {
	if !o.admit() {
		return errNoAnswer
	}
	brief, cancel := context.WithTimeoutCause(ctx, handshakePatience, errNoAnswer)
	defer cancel()
	err := fn(brief)
	switch {
	case err == nil || brief.Err() == nil:
		o.end()
	case errors.Is(context.Cause(brief), errNoAnswer):
		o.mu.Lock()
		defer o.mu.Unlock()
		o.nextProbe = time.Now().Add(probeInterval)
		return errNoAnswer
	}
	return err
}

// end notes that a quorum has answered. Otherwise Exists would go on claiming
// certificates that Load does not find, and CertMagic would not obtain them.
func (o *outage) end() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.nextProbe = time.Time{}
}

// admit reports whether a handshake should ask the ensemble.
func (o *outage) admit() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if time.Now().Before(o.nextProbe) {
		return false
	}
	if !o.nextProbe.IsZero() {
		o.nextProbe = time.Now().Add(probeInterval)
	}
	return true
}

// boundStaple is bound if key is an OCSP staple, which CertMagic can fetch again.
func (o *outage) boundStaple(ctx context.Context, key string, fn func(context.Context) error) error {
	if strings.HasPrefix(key, "ocsp/") {
		return o.bound(ctx, fn)
	}
	return fn(ctx)
}
