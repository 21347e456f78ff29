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
	// handshakePatience limits how long a TLS handshake waits for a storage
	// call whose result it can do without.
	handshakePatience = 2 * time.Second

	// probeInterval is how often, during an outage, one handshake is allowed to
	// wait for the ensemble, to find out whether the outage is over.
	probeInterval = 10 * time.Second
)

var errNoAnswer = fmt.Errorf("zkcertmagic: %w: handshakes must not wait for a quorum", zk.ErrUnavailable)

// outage is a circuit breaker that keeps TLS handshakes fast while the ensemble
// does not answer. It applies only to the storage calls that go through its
// limit method. After one of these calls has timed out, later ones fail
// immediately, except for one call every probeInterval, which tests whether the
// ensemble is back.
type outage struct {
	mu        sync.Mutex // guards the field below
	nextProbe time.Time  // when a call may next try the ensemble; zero if there is no outage
}

// bound calls fn. If ctx belongs to a TLS handshake, the call goes through
// o.limit, so that the handshake does not block waiting for a quorum.
func (o *outage) bound(ctx context.Context, fn func(context.Context) error) error {
	if ctx == nil || ctx.Value(certmagic.ClientHelloInfoCtxKey) == nil {
		return fn(ctx)
	}
	return o.limit(ctx, fn)
}

// limit calls fn with a timeout of handshakePatience, and returns errNoAnswer
// if fn times out. During a known outage, limit returns errNoAnswer without
// calling fn, unless a probe is due.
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

// end records that the ensemble has answered, which ends the outage.
//
// Storage.get calls outage.end too, even outside a TLS handshake, so that an
// outage is not assumed for too long. During an outage, Exists tells handshakes
// that every key exists. If it kept doing so after the ensemble was back, it
// would report certificates that Load cannot find, and CertMagic would not
// obtain them.
func (o *outage) end() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.nextProbe = time.Time{}
}

// admit reports whether a call may try to reach the ensemble. During an outage,
// it admits one call every probeInterval.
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

// boundStaple calls fn through o.bound if key names an OCSP staple, and
// directly otherwise. A handshake need not wait for a stored staple, because
// CertMagic can fetch the staple again.
func (o *outage) boundStaple(ctx context.Context, key string, fn func(context.Context) error) error {
	if strings.HasPrefix(key, "ocsp/") {
		return o.bound(ctx, fn)
	}
	return fn(ctx)
}
