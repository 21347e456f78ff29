// SPDX-License-Identifier: Apache-2.0

//go:build unix

package sqltest

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"math"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/zk/zk"
	"github.com/zk/zk/integrations/zksql"
	"github.com/zk/zk/recipes"
)

// fenced commits a transaction that only checks a token.
func (s *service) fenced(name string, token zk.Token) error {
	tx := s.begin()
	defer tx.Rollback()
	if err := s.fence.Check(s.ctx, tx, name, token); err != nil {
		return err
	}
	return tx.Commit()
}

func TestFenceRefusesOnlyOlderTokens(t *testing.T) {
	longest := make([]byte, 2048)
	rand.Read(longest) // so that it cannot be compressed
	onBoth(t, setup{}, func(s *service) {
		tx := s.begin()
		must(s.t, s.fence.Check(s.ctx, tx, "a", 100))
		must(s.t, tx.Rollback())
		for _, c := range []struct {
			name  string
			token zk.Token
			want  error
		}{
			{"a", 5, nil}, {"a", 5, nil}, {"a", 4, zksql.ErrStaleToken}, {"a", 4, zksql.ErrStaleToken},
			{"a", math.MaxInt64, nil}, {"a", math.MaxInt64 - 1, zksql.ErrStaleToken},
			{"A", 4, nil}, {"a\x00", 3, nil}, {"a\xff", 2, nil}, {"a\xfe", 1, nil}, {"a\xff", 1, zksql.ErrStaleToken},
			{string(longest), 1, nil},
		} {
			if err := s.fenced(c.name, c.token); !errors.Is(err, c.want) {
				s.t.Errorf("%.10q with %d: %v, want %v", c.name, c.token, err, c.want)
			}
		}
	})
}

func TestFenceRefusesAPausedHolder(t *testing.T) {
	holders := map[string]func(ctx context.Context, src zk.SessionSource) (zk.Token, error){
		"lock": func(ctx context.Context, src zk.SessionSource) (zk.Token, error) {
			h, err := recipes.NewLock(src, "/lock").Acquire(ctx)
			if err != nil {
				return 0, err
			}
			return h.Token(), nil
		},
		"election": func(ctx context.Context, src zk.SessionSource) (zk.Token, error) {
			l, err := recipes.NewElection(src, "/election").Campaign(ctx, nil)
			if err != nil {
				return 0, err
			}
			return l.Token(), nil
		},
		"order key": func(ctx context.Context, src zk.SessionSource) (zk.Token, error) {
			job, err := recipes.NewQueue[int](src, "/q").Receive(ctx)
			if err != nil {
				return 0, err
			}
			return job.Token(), nil
		},
	}
	onBoth(t, setup{}, func(s *service) {
		s.commit("/q", options{OrderKey: "k"}, "1", "2")
		stop := s.relay(s.Member(0), nil)
		s.settle(0)
		stop()
		paused, old := s.client("paused"), map[string]zk.Token{}
		for name, acquire := range holders {
			token, err := acquire(s.ctx, paused)
			must(s.t, err)
			must(s.t, s.fenced(name, token))
			old[name] = token
		}
		s.ClientNetwork().Hold("paused")
		for name, acquire := range holders {
			token, err := acquire(s.ctx, s.Member(0))
			must(s.t, err)
			must(s.t, s.fenced(name, token))
			wantErr(s.t, name, s.fenced(name, old[name]), zksql.ErrStaleToken)
		}
		s.ClientNetwork().Release("paused")
	})
}

// The old holder's transaction began first, and checks while the new one's is open.
func TestFenceOrdersOverlappingTransactions(t *testing.T) {
	s := inRealTime(t, newPostgres(t))
	for _, level := range []sql.IsolationLevel{sql.LevelReadCommitted, sql.LevelRepeatableRead, sql.LevelSerializable} {
		for _, known := range []bool{false, true} {
			name := rand.Text()
			if known {
				must(t, s.fenced(name, 1))
			}
			old, err := s.db.BeginTx(s.ctx, &sql.TxOptions{Isolation: level})
			must(t, err)
			newer := s.begin()
			must(t, s.fence.Check(s.ctx, newer, name, 2))
			checked := make(chan error, 1)
			go func() { checked <- s.fence.Check(s.ctx, old, name, 1) }()
			eventually(t, "the second check does not wait", func() (waits bool) {
				must(t, s.db.QueryRow("SELECT EXISTS (SELECT 1 FROM pg_locks WHERE NOT granted)").Scan(&waits))
				return waits
			})
			must(t, newer.Commit())
			err = <-checked
			if level == sql.LevelReadCommitted {
				wantErr(t, level.String(), err, zksql.ErrStaleToken)
			} else if e, ok := errors.AsType[*pgconn.PgError](err); !ok || e.Code != "40001" {
				t.Errorf("%v: %v, want a serialization failure", level, err)
			}
			must(t, old.Rollback())
			wantErr(t, "the retry", s.fenced(name, 1), zksql.ErrStaleToken)
		}
	}
}

func TestHolderPausedInItsTransactionIsTimedOut(t *testing.T) {
	s := inRealTime(t, newPostgres(t))
	paused := s.begin()
	must(t, s.fence.Check(s.ctx, paused, "lock", 1))
	_, err := paused.Exec("SET LOCAL idle_in_transaction_session_timeout = 100")
	must(t, err)
	must(t, s.fenced("lock", 2))
	if err := paused.Commit(); err == nil {
		t.Error("the paused holder has committed after the next one, want an error")
	}
}
