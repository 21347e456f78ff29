// SPDX-License-Identifier: Apache-2.0

package zksql

import (
	"context"
	"database/sql/driver"
	"runtime"
	"sync/atomic"
)

// route notes which parts of database/sql use the argument and the context of a
// statement. So it sees through a wrapper that passes either of them on.
//
// SQLite itself shows a transaction only by an error, or by the pragmas for foreign
// keys. Setting one of those aborts open queries, and stays on a pool's connection.
type route struct{ pool, tx atomic.Bool }

type routeContext struct {
	context.Context
	route *route
}

// bypassesPool reports whether tx runs a statement without taking a connection from a pool.
func bypassesPool(ctx context.Context, tx Tx) bool {
	for range 2 { // A wrapper may take its connection at its first statement.
		r := new(route)
		_, err := tx.ExecContext(routeContext{ctx, r}, `SELECT ?`, r)
		if err != nil {
			return false
		}
		if r.tx.Load() || !r.pool.Load() {
			return true
		}
	}
	return false
}

func (c routeContext) Done() <-chan struct{} {
	c.route.noteCallers()
	return c.Context.Done()
}

func (r *route) Value() (driver.Value, error) {
	r.noteCallers()
	return int64(0), nil
}

func (r *route) noteCallers() {
	var callers [32]uintptr // enough for a few wrappers around the driver
	frames := runtime.CallersFrames(callers[:runtime.Callers(2, callers[:])])
	for more := true; more; {
		var frame runtime.Frame
		frame, more = frames.Next()
		switch frame.Function {
		case "database/sql.(*Tx).ExecContext":
			r.tx.Store(true)
		case "database/sql.(*DB).ExecContext", "database/sql.(*DB).conn": // A pool's Stmt calls only the second.
			r.pool.Store(true)
		}
	}
}
