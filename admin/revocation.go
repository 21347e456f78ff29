// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/zk/zk"
)

// maxRefusals is how many times in a row Handler.Auth must refuse a running
// request to end it. A single refusal may come from a brief outage of whatever
// Auth depends on.
const maxRefusals = 2

// whileAuthorized calls fn with a context that is canceled once Handler.Auth
// has stopped accepting the request. If fn then fails, whileAuthorized returns
// the refusal. If Auth never accepts the request a second time, its credential
// works only once, and the checks end without canceling the context.
//
// The checks run in a goroutine of their own, so that a slow Auth does not
// delay events, and a caller cannot put the checks off by not reading.
func (c *call) whileAuthorized(ctx context.Context, fn func(context.Context) error) error {
	reusable, refusals := true, 0
	if c.reauthorize(ctx) != nil {
		reusable, refusals = false, 1
	}
	ctx, cancel := context.WithCancelCause(ctx)
	var checking sync.WaitGroup
	defer checking.Wait()
	defer cancel(nil)
	checking.Go(func() {
		tick := time.NewTicker(keepAliveInterval)
		defer tick.Stop()
		for refusals < maxRefusals {
			select {
			case <-tick.C:
			case <-ctx.Done():
				return
			}
			err := c.reauthorize(ctx)
			if err == nil {
				reusable, refusals = true, 0
				continue
			}
			refusals++
			if refusals == maxRefusals && reusable {
				cancel(problemOf(err))
			}
		}
	})
	err := fn(ctx)
	if refusal, ok := context.Cause(ctx).(*problem); ok && err != nil {
		return refusal
	}
	return err
}

// reauthorize checks that Handler.Auth still accepts the request, and still
// gives its caller all the identities with which the request reads.
func (c *call) reauthorize(ctx context.Context) (err error) {
	defer func() {
		if p := recover(); p != nil { // net/http recovers only in the request's own goroutine
			err = fmt.Errorf("panic in Handler.Auth: %v", p)
		}
	}()
	ctx, cancel := context.WithTimeout(ctx, keepAliveInterval)
	defer cancel()
	caller, err := c.h.authenticate(c.r.Clone(ctx), c.route.needs)
	if err != nil {
		return err
	}
	for _, had := range c.caller.Auth {
		same := func(a zk.Auth) bool { return a.Scheme == had.Scheme && bytes.Equal(a.Cred, had.Cred) }
		if !slices.ContainsFunc(caller.Auth, same) {
			return reject(http.StatusForbidden, "NoAuth", "the caller has lost an identity: repeat the request")
		}
	}
	return nil
}
