// SPDX-License-Identifier: Apache-2.0

//go:build unix

package sqltest

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/stdlib"
	"github.com/lib/pq"
	"github.com/mattn/go-sqlite3"

	"github.com/zk/zk"
	"github.com/zk/zk/integrations/zksql"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testkit/adaptertest"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

var (
	must, wantErr = testkit.Must, adaptertest.WantErr
	eventually    = testkit.Poll(20*time.Millisecond, 2*time.Minute)
	quiet         = slog.New(slog.DiscardHandler)
)

type options = recipes.EnqueueOptions

// database is an empty SQLite file, or an empty schema of PostgreSQL.
type database struct {
	Dialect zksql.Dialect
	Address string
	PQ      bool // The driver is lib/pq, and not pgx.
}

var schemas atomic.Int64

func newPostgres(t *testing.T) database {
	needPostgres(t)
	schema := fmt.Sprint("s", schemas.Add(1))
	d := database{Dialect: zksql.PostgreSQL, Address: postgres.address() + " search_path=" + schema}
	db := d.open(nil)
	defer db.Close()
	_, err := db.Exec("CREATE SCHEMA " + schema)
	must(t, err)
	return d
}

func newSQLite(t *testing.T) database {
	d := database{Dialect: zksql.SQLite, Address: filepath.Join(t.TempDir(), "db") + "?_journal=WAL&_sync=OFF&_busy_timeout=30000"}
	db := d.open(nil)
	defer db.Close()
	need(t, db.Ping()) // the driver needs cgo
	return d
}

// eachDatabase calls fn for both kinds, with a function that makes an empty one.
func eachDatabase(t *testing.T, fn func(t *testing.T, create func(*testing.T) database)) {
	eachDriver(t, fn)
	t.Run("SQLite", func(t *testing.T) { fn(t, newSQLite) })
}

// eachDriver is eachDatabase for the drivers of PostgreSQL.
func eachDriver(t *testing.T, fn func(t *testing.T, create func(*testing.T) database)) {
	t.Run("pgx", func(t *testing.T) { fn(t, newPostgres) })
	t.Run("pq", func(t *testing.T) {
		fn(t, func(t *testing.T) database {
			d := newPostgres(t)
			d.PQ = true
			return d
		})
	})
}

// hook is called before a statement or the COMMIT of a write, and after it if it
// has succeeded. Its error becomes the statement's.
type hook func(ctx context.Context, query string, after bool) error

func (d database) open(h hook) *sql.DB { return sql.OpenDB(connector{d, h}) }

// with returns the database with more or other settings of its connections.
func (d database) with(settings string) database {
	d.Address += " " + settings
	return d
}

type connector struct {
	database
	hook hook
}

func (c connector) Driver() driver.Driver {
	if c.PQ {
		return pq.Driver{}
	}
	if c.Dialect == zksql.PostgreSQL {
		return stdlib.GetDefaultDriver()
	}
	return &sqlite3.SQLiteDriver{}
}

func (c connector) Connect(context.Context) (driver.Conn, error) {
	conn, err := c.Driver().Open(c.Address)
	if err != nil || c.hook == nil {
		return conn, err
	}
	return hookedConn{conn.(fullConn), c.hook}, nil
}

type fullConn interface {
	driver.Conn
	driver.ConnBeginTx
	driver.ExecerContext
	driver.QueryerContext
}

type hookedConn struct {
	fullConn
	hook hook
}

func (c hookedConn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	if err := c.hook(ctx, query, false); err != nil {
		return nil, err
	}
	result, err := c.fullConn.ExecContext(ctx, query, args)
	if err != nil {
		return nil, err
	}
	return result, c.hook(ctx, query, true)
}

func (c hookedConn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	if err := c.hook(ctx, query, false); err != nil {
		return nil, err
	}
	rows, err := c.fullConn.QueryContext(ctx, query, args)
	if err != nil {
		return nil, err
	}
	return hookedRows{rows, func() error { return c.hook(ctx, query, true) }}, nil
}

func (c hookedConn) BeginTx(ctx context.Context, opt driver.TxOptions) (driver.Tx, error) {
	tx, err := c.fullConn.BeginTx(ctx, opt)
	if err != nil || opt.ReadOnly {
		return tx, err
	}
	return hookedTx{tx, func(after bool) error { return c.hook(ctx, "COMMIT", after) }}, nil
}

type hookedTx struct {
	driver.Tx
	hook func(after bool) error
}

func (tx hookedTx) Commit() error {
	if err := tx.hook(false); err != nil {
		return errors.Join(err, tx.Rollback())
	}
	if err := tx.Tx.Commit(); err != nil {
		return err
	}
	return tx.hook(true)
}

// hookedRows calls the hook once the rows have been read.
type hookedRows struct {
	driver.Rows
	after func() error
}

func (r hookedRows) Close() error {
	if err := r.Rows.Close(); err != nil {
		return err
	}
	return r.after()
}

// isRead reports whether a statement of the relay fetches jobs.
func isRead(query string) bool { return strings.Contains(query, "dedup_key") }

// isRetry reports whether it fetches held jobs.
func isRetry(query string) bool { return isRead(query) && !strings.Contains(query, "error IS NULL") }

// service has an ensemble, and a database with an outbox and a fence.
type service struct {
	*zktest.Cluster
	database
	t      *testing.T
	ctx    context.Context
	db     *sql.DB
	outbox *zksql.Outbox
	fence  *zksql.Fence
	s      *zk.Session // for the test's own reads and writes
	logs   *logCount
	stops  []func()
}

// setup says what differs from one member with the default configuration.
type setup struct {
	members int
	config  zk.Config
}

// onBoth runs fn with each kind of database, in simulated time. The clock stands
// still while a statement runs.
func onBoth(t *testing.T, with setup, fn func(s *service)) {
	eachDatabase(t, func(t *testing.T, create func(*testing.T) database) { simulate(t, create(t), with, fn) })
}

// onPostgres is onBoth without SQLite.
func onPostgres(t *testing.T, fn func(s *service)) {
	eachDriver(t, func(t *testing.T, create func(*testing.T) database) { simulate(t, create(t), setup{}, fn) })
}

func simulate(t *testing.T, d database, with setup, fn func(s *service)) {
	logs := &logCount{Handler: slog.DiscardHandler}
	with.config.Logger = slog.New(logs)
	zktest.Run(t, max(with.members, 1), zktest.Config{Base: with.config}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s := newService(t, ctx, c, d)
		s.logs = logs
		defer s.close()
		fn(s)
	})
}

// inRealTime is for tests with other processes.
func inRealTime(t *testing.T, d database) *service {
	logs := &logCount{Handler: slog.DiscardHandler}
	c, err := zktest.Open(t.Context(), 1, zktest.Config{Base: zk.Config{Logger: slog.New(logs)}})
	must(t, err)
	t.Cleanup(func() { c.Close() })
	s := newService(t, context.Background(), c, d)
	s.logs = logs
	t.Cleanup(s.close)
	return s
}

func newService(t *testing.T, ctx context.Context, c *zktest.Cluster, d database) *service {
	s := &service{Cluster: c, database: d, t: t, ctx: ctx, db: d.open(nil)}
	var err error
	s.outbox, err = zksql.NewOutbox(d.Dialect, "outbox")
	must(t, err)
	s.fence, err = zksql.NewFence(d.Dialect, "fences")
	must(t, err)
	s.exec(s.outbox.Schema() + s.fence.Schema())
	s.s, err = c.Member(0).NewSession(ctx, zk.SessionConfig{Timeout: 2 * time.Minute})
	must(t, err)
	return s
}

func (s *service) close() {
	for _, stop := range s.stops {
		stop()
	}
	s.db.Close()
}

// logCount counts the messages of the outbox.
type logCount struct {
	slog.Handler
	failed, refused, noIndex, unconfirmed, revoked, rival, twin, noLease atomic.Int64
}

func (l *logCount) Enabled(_ context.Context, level slog.Level) bool { return level >= slog.LevelWarn }
func (l *logCount) WithAttrs([]slog.Attr) slog.Handler               { return l }

func (l *logCount) Handle(_ context.Context, r slog.Record) error {
	switch r.Message {
	case "outbox relay failed; retrying":
		l.failed.Add(1)
	case "outbox jobs cannot be enqueued; retrying":
		l.refused.Add(1)
	case "outbox is relayed by another ensemble; taking no jobs":
		l.rival.Add(1)
	case "outbox has a second relay; stop the copy of this ensemble, or give all relays one path":
		l.twin.Add(1)
	case "outbox relay cannot keep other ensembles out; call EnsureSchema, or grant it this table":
		l.noLease.Add(1)
	case "outbox table lacks an index; call EnsureSchema":
		l.noIndex.Add(1)
	case "outbox relay cannot see what the standbys have; grant it pg_read_all_stats":
		l.unconfirmed.Add(1)
	case "outbox relay cannot see what the standbys have; grant it EXECUTE on pg_stat_get_wal_senders and pg_current_wal_flush_lsn":
		l.revoked.Add(1)
	}
	return nil
}

func (s *service) exec(query string, args ...any) {
	s.t.Helper()
	_, err := s.db.ExecContext(s.ctx, query, args...)
	must(s.t, err)
}

func (s *service) number(query string) (n int) {
	s.t.Helper()
	must(s.t, s.db.QueryRowContext(s.ctx, query).Scan(&n))
	return n
}

// newRole creates a role with some privileges on the outbox.
func (s *service) newRole(privileges string) (name string) {
	var schema string
	must(s.t, s.db.QueryRow("SELECT current_schema()").Scan(&schema))
	name = fmt.Sprint("r", schemas.Add(1))
	s.exec(fmt.Sprintf("CREATE ROLE %s LOGIN; GRANT USAGE ON SCHEMA %s TO %[1]s; GRANT %[3]s ON outbox TO %[1]s", name, schema, privileges))
	return name
}

func (s *service) client(name string) *zk.Remote {
	client, err := s.Client(s.ctx, name)
	must(s.t, err)
	return client
}

// relay runs a relay with connections of its own until stop, or the end of the test.
func (s *service) relay(src zk.SessionSource, h hook) (stop func()) {
	return s.relayOn(s.open(h), src)
}

// relayOn is relay with a pool, which it closes in the end.
func (s *service) relayOn(db *sql.DB, src zk.SessionSource) (stop func()) {
	ctx, cancel := context.WithCancel(s.ctx)
	var running sync.WaitGroup
	running.Go(func() { wantErr(s.t, "Relay", s.outbox.Relay(ctx, db, src, "/outbox"), context.Canceled) })
	stop = func() {
		cancel()
		running.Wait()
		db.Close()
	}
	s.stops = append(s.stops, stop)
	return stop
}

// awaitRelays waits until n relays are candidates.
func (s *service) awaitRelays(n int) {
	s.t.Helper()
	eventually(s.t, "the relays do not campaign", func() bool {
		st, _, _ := s.s.Exists(s.ctx, "/outbox/relays")
		return st.NumChildren == n
	})
}

func (s *service) begin() *sql.Tx {
	s.t.Helper()
	tx, err := s.db.BeginTx(s.ctx, nil)
	must(s.t, err)
	return tx
}

// queue stores its jobs as they are, so that tests can read the znodes.
func (s *service) queue(path string) *recipes.Queue[[]byte] {
	return &recipes.Queue[[]byte]{Session: s.s, Path: path, Codec: recipes.Raw{}}
}

func (s *service) add(tx zksql.Tx, q *recipes.Queue[[]byte], opt options, jobs ...string) {
	s.t.Helper()
	for _, job := range jobs {
		must(s.t, zksql.Enqueue(s.ctx, tx, s.outbox, q, []byte(job), opt))
	}
}

// commit adds jobs in one transaction.
func (s *service) commit(path string, opt options, jobs ...string) {
	s.t.Helper()
	tx := s.begin()
	s.add(tx, s.queue(path), opt, jobs...)
	must(s.t, tx.Commit())
}

func numbered(prefix string, n int) (jobs []string) {
	for i := range n {
		jobs = append(jobs, fmt.Sprint(prefix, i))
	}
	return jobs
}

func (s *service) backlog() zksql.Backlog {
	s.t.Helper()
	b, err := s.outbox.Backlog(s.ctx, s.db)
	must(s.t, err)
	return b
}

// settle waits until the outbox has only held jobs, and that many.
func (s *service) settle(held int) zksql.Backlog {
	s.t.Helper()
	var b zksql.Backlog
	defer func() {
		if b.Jobs != held || b.Held != held {
			s.t.Logf("the backlog is %+v, want %d held jobs", b, held)
		}
	}()
	eventually(s.t, "the outbox does not settle", func() bool {
		b = s.backlog()
		return b.Jobs == held && b.Held == held
	})
	return b
}

// queued returns the jobs of a queue in the order of their arrival.
func (s *service) queued(path string) (jobs []string) {
	s.t.Helper()
	_, found, err := s.s.Exists(s.ctx, path+"/entries", zk.Linearizable)
	must(s.t, err)
	if !found {
		return nil
	}
	for z, err := range s.s.Sequential(s.ctx, path+"/entries") {
		must(s.t, err)
		jobs = append(jobs, z.Data)
	}
	return jobs
}

func (s *service) wantQueued(path string, want ...string) {
	s.t.Helper()
	if got := s.queued(path); !slices.Equal(got, want) {
		s.t.Errorf("%s has the %d jobs %.20q, want the %d jobs %.20q", path, len(got), got, len(want), want)
	}
}

// forbid makes an ACL refuse new jobs of a queue, until allow.
func (s *service) forbid(path string) (allow func()) {
	s.t.Helper()
	_, err := s.s.Create(s.ctx, path+"/entries", nil, zk.Parents)
	if !errors.Is(err, zk.ErrNodeExists) {
		must(s.t, err)
	}
	permit := func(perms zk.Perm) {
		_, err := s.s.SetACL(s.ctx, path+"/entries", []zk.ACL{{Perm: perms, Scheme: "world", ID: "anyone"}}, zk.AnyVersion)
		must(s.t, err)
	}
	permit(zk.PermAll &^ zk.PermCreate)
	return func() { permit(zk.PermAll) }
}
