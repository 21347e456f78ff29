// SPDX-License-Identifier: Apache-2.0

//go:build unix

package sqltest

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/jmoiron/sqlx"
	"github.com/uptrace/bun"
	"github.com/uptrace/bun/dialect/pgdialect"
	gormpg "gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/zk/zk"
	"github.com/zk/zk/integrations/zksql"
)

// opaque has no method but ExecContext.
type opaque struct{ zksql.Tx }

// committingPool has a Commit that does nothing.
type committingPool struct{ *sql.DB }

func (committingPool) Commit() error { return nil }

// poolBesideTx has the ExecContext of its pool.
type poolBesideTx struct {
	*sql.DB
	tx *sql.Tx
}

func (s *service) wantNoTransaction(pools ...zksql.Tx) {
	s.t.Helper()
	for _, pool := range pools {
		wantErr(s.t, fmt.Sprintf("Enqueue on %T", pool), zksql.Enqueue(s.ctx, pool, s.outbox, s.queue("/q"), nil, options{}), zk.ErrBadArguments)
		wantErr(s.t, fmt.Sprintf("Check on %T", pool), s.fence.Check(s.ctx, pool, "a", 9), zk.ErrBadArguments)
	}
}

func (s *service) wantTransaction(tx zksql.Tx, commit func() error) {
	s.t.Helper()
	s.add(tx, s.queue("/q"), options{}, "a", "b")
	must(s.t, s.fence.Check(s.ctx, tx, "a", 1))
	before := s.backlog().Jobs
	must(s.t, commit())
	if after := s.backlog().Jobs; before != 0 || after != 2 {
		s.t.Errorf("%T: %d jobs before the commit and %d after, want 0 and 2", tx, before, after)
	}
	s.exec("DELETE FROM outbox")
}

func TestOnlyTransactionsPass(t *testing.T) {
	onBoth(t, setup{}, func(s *service) {
		conn, err := s.db.Conn(s.ctx)
		must(s.t, err)
		defer conn.Close()
		x := sqlx.NewDb(s.db, "")
		s.wantNoTransaction(s.db, conn, x, opaque{s.db}, committingPool{s.db})
		tx := s.begin()
		s.wantNoTransaction(poolBesideTx{s.db, tx}, opaque{&poolBesideTx{s.db, tx}})
		s.wantTransaction(opaque{tx}, tx.Commit)
		xtx := x.MustBegin()
		s.wantTransaction(xtx, xtx.Commit)
		must(s.t, second(conn.ExecContext(s.ctx, "BEGIN")))
		s.wantTransaction(conn, func() error { return second(conn.ExecContext(s.ctx, "COMMIT")) })
	})
}

func TestOnlyTransactionsOfBunAndGORMPass(t *testing.T) {
	s := inRealTime(t, newPostgres(t))
	b := bun.NewDB(s.db, pgdialect.New())
	s.wantNoTransaction(b)
	tx, err := b.Begin()
	must(t, err)
	s.wantTransaction(tx.Tx, tx.Commit)
	for _, prepare := range []bool{false, true} {
		g, err := gorm.Open(gormpg.New(gormpg.Config{Conn: s.db}), &gorm.Config{PrepareStmt: prepare})
		must(t, err)
		s.wantNoTransaction(g.Statement.ConnPool)
		tx := g.Begin()
		s.wantTransaction(tx.Statement.ConnPool, func() error { return tx.Commit().Error })
	}
}

// execFunc shows nothing of what it wraps.
type execFunc func(context.Context, string, ...any) (sql.Result, error)

func (f execFunc) ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error) {
	return f(ctx, query, args...)
}

// guarded hides the text of each error, and may roll back because of it.
type guarded struct {
	tx        zksql.Tx
	unused    *sql.Tx
	rollsBack bool
}

func (g *guarded) ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error) {
	result, err := g.tx.ExecContext(ctx, query, args...)
	if err == nil {
		return result, nil
	}
	if g.rollsBack {
		_, _ = g.tx.ExecContext(ctx, "ROLLBACK")
	}
	return nil, errors.New("database error")
}

func TestSQLiteWrappersThatHandleErrors(t *testing.T) {
	s := inRealTime(t, newSQLite(t))
	tx := s.begin()
	s.wantTransaction(&guarded{tx: execFunc(tx.ExecContext)}, tx.Commit)
	tx = s.begin()
	s.wantTransaction(opaque{&guarded{tx: tx, rollsBack: true}}, tx.Commit)
	s.wantNoTransaction(&guarded{tx: s.db, unused: nil}, &guarded{tx: committingPool{s.db}}, execFunc(s.db.ExecContext))

	tx = s.begin()
	s.wantTransaction(&guarded{tx: execFunc(tx.ExecContext), rollsBack: true}, tx.Commit)
}

// preparer is a pool, a connection or a transaction.
type preparer interface {
	zksql.Tx
	PrepareContext(ctx context.Context, query string) (*sql.Stmt, error)
}

// disguises returns wrappers that hide inner, and reach it in different ways.
func disguises(inner preparer) map[string]execFunc {
	prepared := map[string]*sql.Stmt{}
	return map[string]execFunc{
		"plain": inner.ExecContext,
		"own context": func(ctx context.Context, query string, args ...any) (sql.Result, error) {
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			return inner.ExecContext(ctx, query, args...)
		},
		"own goroutine": func(ctx context.Context, query string, args ...any) (result sql.Result, err error) {
			var call sync.WaitGroup
			call.Go(func() { result, err = inner.ExecContext(ctx, query, args...) })
			call.Wait()
			return result, err
		},
		"prepared": func(ctx context.Context, query string, args ...any) (_ sql.Result, err error) {
			if prepared[query] == nil {
				prepared[query], err = inner.PrepareContext(ctx, query)
			}
			if err != nil {
				return nil, err
			}
			return prepared[query].ExecContext(ctx, args...)
		},
	}
}

// faultless fails the test if a statement does.
func (s *service) faultless(name string, exec execFunc) execFunc {
	return func(ctx context.Context, query string, args ...any) (sql.Result, error) {
		result, err := exec(ctx, query, args...)
		wantErr(s.t, name+": "+query, err, nil)
		return result, err
	}
}

func TestHiddenTransactionSeesNoError(t *testing.T) {
	onBoth(t, setup{}, func(s *service) {
		conn, err := s.db.Conn(s.ctx)
		must(s.t, err)
		defer conn.Close()
		for name, onConn := range disguises(conn) {
			tx := s.begin()
			s.wantTransaction(s.faultless(name, disguises(tx)[name]), tx.Commit)
			must(s.t, second(onConn(s.ctx, "BEGIN")))
			s.wantTransaction(s.faultless(name, onConn), func() error { return second(onConn(s.ctx, "COMMIT")) })
		}
		tx := s.begin()
		s.wantTransaction(s.faultless("also uses the pool", func(ctx context.Context, query string, args ...any) (sql.Result, error) {
			must(s.t, s.db.PingContext(ctx))
			return tx.ExecContext(ctx, query, args...)
		}), tx.Commit)
	})
}

func TestTransactionThatBeginsAtItsFirstStatementSeesNoError(t *testing.T) {
	onBoth(t, setup{}, func(s *service) {
		var conn *sql.Conn
		lazy := s.faultless("lazy", func(ctx context.Context, query string, args ...any) (_ sql.Result, err error) {
			if conn == nil {
				conn, err = s.db.Conn(ctx)
				must(s.t, err)
				must(s.t, second(conn.ExecContext(ctx, "BEGIN")))
			}
			return conn.ExecContext(ctx, query, args...)
		})
		s.wantTransaction(lazy, func() error { return errors.Join(second(lazy(s.ctx, "COMMIT")), conn.Close()) })
	})
}

func TestHiddenPoolIsRefused(t *testing.T) {
	onBoth(t, setup{}, func(s *service) {
		for _, connections := range []int{0, 1} {
			s.db.SetMaxOpenConns(connections)
			s.db.SetMaxIdleConns(connections)
			for _, pool := range disguises(s.db) {
				s.wantNoTransaction(pool)
			}
		}
		if rows := s.backlog().Jobs + s.number("SELECT count(*) FROM fences"); rows != 0 {
			s.t.Errorf("the refused calls have written %d rows", rows)
		}
	})
}

func TestTransactionOnTheOnlyConnectionOfAPool(t *testing.T) {
	s := inRealTime(t, newSQLite(t))
	pool := s.open(nil)
	defer pool.Close()
	pool.SetMaxOpenConns(1)
	must(t, second(pool.Exec("BEGIN")))
	s.wantTransaction(opaque{pool}, func() error { return second(pool.Exec("COMMIT")) })

	must(t, second(pool.Exec("BEGIN")))
	s.wantTransaction(&unitOfWork{pool: pool}, func() error { return second(pool.Exec("COMMIT")) })

	// The question ends this transaction, so a job would commit by itself.
	must(t, second(pool.Exec("BEGIN")))
	s.wantNoTransaction(&guarded{tx: pool, rollsBack: true})
	if jobs := s.backlog().Jobs; jobs != 0 {
		t.Errorf("%d jobs after a rollback", jobs)
	}
}

func TestWrappedTransactionNeedsNoMoreThanItsWrites(t *testing.T) {
	onPostgres(t, func(s *service) {
		const columns = `added_ms, nonce, lane, queue_id, queue, layout, max_items, payload, dedup_key, job_id, order_key, window_ns, keep_ns, delay_ns, priority`
		role := s.newRole("INSERT (" + columns + ")")
		s.exec("GRANT SELECT (name, token), INSERT (name, token), UPDATE (token) ON fences TO " + role)
		db := s.with("user=" + role).open(nil)
		defer db.Close()
		tx, err := db.Begin()
		must(s.t, err)
		defer tx.Rollback()
		statements := 0
		s.wantTransaction(execFunc(func(ctx context.Context, query string, args ...any) (sql.Result, error) {
			statements++
			return tx.ExecContext(ctx, query, args...)
		}), tx.Commit)
		if statements > 6 {
			s.t.Errorf("three calls took %d statements, want at most 6", statements)
		}
	})
}

// resetting forgets all settings before each statement, as a wrapper for tenants may.
type resetting struct {
	tx         *sql.Tx
	statements []string
}

func (r *resetting) ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error) {
	r.statements = append(r.statements, query)
	if _, err := r.tx.ExecContext(ctx, "RESET ALL"); err != nil {
		return nil, err
	}
	return r.tx.ExecContext(ctx, query, args...)
}

func TestWrapperOfATransactionIsNotProbed(t *testing.T) {
	onPostgres(t, func(s *service) {
		wrapper := &resetting{tx: s.begin()}
		s.wantTransaction(struct{ *resetting }{wrapper}, wrapper.tx.Commit)
		if all := strings.Join(wrapper.statements, "\n"); len(wrapper.statements) != 3 || strings.Contains(all, "current_setting") {
			s.t.Errorf("three calls ran these statements, want three plain writes:\n%s", all)
		}
	})
}

// unitOfWork uses its pool while it has no transaction.
type unitOfWork struct {
	pool *sql.DB
	tx   *sql.Tx
}

func (u *unitOfWork) ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error) {
	if u.tx == nil {
		return u.pool.ExecContext(ctx, query, args...)
	}
	return u.tx.ExecContext(ctx, query, args...)
}

func (u *unitOfWork) Commit() error { return u.tx.Commit() }

// scoped begins a transaction for each statement while it has none.
type scoped struct {
	pool interface{ Begin() (*sql.Tx, error) }
	tx   *sql.Tx
}

func (s scoped) ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error) {
	if s.tx != nil {
		return s.tx.ExecContext(ctx, query, args...)
	}
	tx, err := s.pool.Begin()
	if err != nil {
		return nil, err
	}
	defer tx.Rollback()
	result, err := tx.ExecContext(ctx, query, args...)
	if err != nil {
		return nil, err
	}
	return result, tx.Commit()
}

// logging writes the last argument of each statement, as a tracer does.
type logging struct {
	tx  *sql.Tx
	log *strings.Builder
}

func (l logging) ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error) {
	fmt.Fprint(l.log, args[len(args)-1])
	if err := json.NewEncoder(l.log).Encode(args[len(args)-1:]); err != nil {
		return nil, err
	}
	return l.tx.ExecContext(ctx, query, args...)
}

func TestWrapperLogsTheToken(t *testing.T) {
	s := inRealTime(t, newSQLite(t))
	tx := logging{s.begin(), new(strings.Builder)}
	defer tx.tx.Rollback()
	must(t, s.fence.Check(s.ctx, tx, "a", 42))
	if got, want := tx.log.String(), "42[42]\n"; got != want {
		t.Errorf("logged %q, want %q", got, want)
	}
}

// picky begins its transaction with its first statement, and takes no driver.Valuer for a token.
type picky struct {
	*sql.Tx
	pool *sql.DB
}

func (p *picky) ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error) {
	if _, plain := args[1].(int64); !plain {
		return nil, fmt.Errorf("unsupported %T", args[1])
	}
	if p.Tx == nil {
		var err error
		if p.Tx, err = p.pool.Begin(); err != nil {
			return nil, err
		}
	}
	return p.Tx.ExecContext(ctx, query, args...)
}

func TestEmbeddedTransactionGetsPlainArguments(t *testing.T) {
	s := inRealTime(t, newSQLite(t))
	tx := &picky{pool: s.db}
	for _, token := range []zk.Token{42, 43} {
		must(t, s.fence.Check(s.ctx, tx, "a", token))
	}
	must(t, tx.Rollback())
}

func TestUnitOfWorkPassesOnlyOnceItHasBegun(t *testing.T) {
	onBoth(t, setup{}, func(s *service) {
		unit := &unitOfWork{pool: s.db}
		s.wantNoTransaction(unit, opaque{unit}, struct{ *unitOfWork }{unit})
		unit.tx = s.begin()
		s.wantTransaction(unit, unit.Commit)
	})
}

func TestTransactionForEachStatementIsRefused(t *testing.T) {
	onPostgres(t, func(s *service) {
		s.db.SetMaxOpenConns(1) // What one transaction leaves on it must not help the next.
		tx := s.begin()
		s.add(execFunc(tx.ExecContext), s.queue("/q"), options{}, "a")
		must(s.t, tx.Commit())
		s.wantNoTransaction(scoped{pool: s.db}, execFunc(scoped{pool: s.db}.ExecContext))
		if rows := s.backlog().Jobs + s.number("SELECT count(*) FROM fences"); rows != 1 {
			s.t.Errorf("the tables have %d rows, want only the first job", rows)
		}
	})
}

func TestFailedWriteIsNoMissingTransaction(t *testing.T) {
	onPostgres(t, func(s *service) {
		s.exec("ALTER TABLE outbox ADD CHECK (CAST(queue AS integer) > 0)")
		tx := s.begin()
		defer tx.Rollback()
		err := zksql.Enqueue(s.ctx, execFunc(tx.ExecContext), s.outbox, s.queue("/q"), nil, options{})
		if err == nil || errors.Is(err, zk.ErrBadArguments) {
			s.t.Errorf("got %v, want the error of the constraint", err)
		}
	})
}
