// SPDX-License-Identifier: Apache-2.0

package socket

import (
	"context"
	"fmt"
	"net"
	"runtime/debug"
	"time"
)

// dialGrace lets a dial that heeds its context report its own error.
const dialGrace = 100 * time.Millisecond

type dialFunc = func(ctx context.Context, addr string) (net.Conn, error)

// GuardDial returns a dial that ends soon after its context, whatever dial does. It
// closes a connection that comes too late.
func GuardDial(dial dialFunc) dialFunc {
	return func(ctx context.Context, addr string) (net.Conn, error) {
		var conn net.Conn
		done, left := make(chan error), make(chan struct{})
		defer close(left)
		go func() {
			var err error
			defer func() {
				if p := recover(); p != nil { // the caller cannot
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
