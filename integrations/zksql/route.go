// SPDX-License-Identifier: Apache-2.0

package zksql

import (
	"context"
	"database/sql/driver"
	"errors"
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
		if !r.onPool() {
			return true
		}
	}
	return false
}

// offPool is an argument that fails its statement before a pool can run it. That takes no
// round trip, and logs show it as the number that it is.
type offPool int64

func (n offPool) Value() (driver.Value, error) {
	var r route
	r.noteCallers()
	if r.onPool() {
		return nil, errors.New(noMark)
	}
	return int64(n), nil
}

func (r *route) onPool() bool { return r.pool.Load() && !r.tx.Load() }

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
	for _, pc := range callers[:runtime.Callers(2, callers[:])] {
		switch runtime.FuncForPC(pc - 1).Name() { // CallersFrames would also look up each line.
		case "database/sql.(*Tx).ExecContext":
			r.tx.Store(true)
			return
		case "database/sql.(*DB).ExecContext", "database/sql.(*DB).conn": // A pool's Stmt calls only the second.
			r.pool.Store(true)
			return
		}
	}
}
