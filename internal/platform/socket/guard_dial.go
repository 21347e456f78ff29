// SPDX-License-Identifier: Apache-2.0

package socket

import (
	"context"
	"fmt"
	"net"
	"runtime/debug"
	"time"
)

// dialGrace is how long GuardDial keeps waiting for a dial after the context is
// done. A dial function that respects its context returns within this time, so
// the caller gets that function's own error.
const dialGrace = 100 * time.Millisecond

type dialFunc = func(ctx context.Context, addr string) (net.Conn, error)

// GuardDial wraps a dial function so that it returns soon after its context is
// done, even if the wrapped function ignores the context. If the wrapped
// function returns a connection after that, the connection is closed.
func GuardDial(dial dialFunc) dialFunc {
	return func(ctx context.Context, addr string) (net.Conn, error) {
		var conn net.Conn
		done, left := make(chan error), make(chan struct{})
		defer close(left)
		go func() {
			var err error
			defer func() {
				if p := recover(); p != nil { // the caller cannot recover a panic on this goroutine
					err = fmt.Errorf("panic in a dial: %v\n%s", p, debug.Stack())
				}
				select {
				case done <- err:
				case <-left:
					if err == nil {
						Abort(conn)
					}
				}
			}()
			conn, err = dial(ctx, addr)
		}()
		select {
		case err := <-done:
			return conn, err
		case <-ctx.Done():
		}
		select {
		case err := <-done:
			return conn, err
		case <-time.After(dialGrace):
			return nil, ctx.Err()
		}
	}
}
