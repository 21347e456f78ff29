// SPDX-License-Identifier: Apache-2.0

//go:build unix

package sqltest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/integrations/zksql"
	"github.com/zk/zk/recipes"
)

// wantTenants checks the jobs of a queue, each given as "tenant:job".
func (s *service) wantTenants(path string, want ...string) {
	s.t.Helper()
	must(s.t, s.s.Sync(s.ctx))
	var got []string
	for job, err := range s.queue(path).Jobs(s.ctx, "") {
		must(s.t, err)
		got = append(got, job.Tenant+":"+string(job.Data))
	}
	if !slices.Equal(got, want) {
		s.t.Errorf("%s has the jobs %q, want %q", path, got, want)
	}
}

// withoutTenantColumn creates the outbox as it was before it had tenants.
func (s *service) withoutTenantColumn() {
	s.exec("DROP TABLE outbox")
	before, rest, _ := strings.Cut(s.outbox.Schema(), "\n  tenant ")
	_, after, _ := strings.Cut(rest, "\n")
	s.exec(strings.Replace(before, "text, --", "text --", 1) + "\n" + after)
}

// tryTenant adds a job with a tenant in a transaction of its own.
func (s *service) tryTenant() error {
	tx := s.begin()
	defer tx.Rollback()
	if err := zksql.Enqueue(s.ctx, tx, s.outbox, s.queue("/q"), []byte("job"), options{Tenant: "acme"}); err != nil {
		return err
	}
	return tx.Commit()
}

func TestTenantReachesTheQueue(t *testing.T) {
	const odd = "a\x00\xff'\"; --/=,😀"
	onBoth(t, setup{}, func(s *service) {
		s.commit("/q", options{Tenant: odd}, "1", "2")
		s.commit("/q", options{}, "3")
		s.commit("/q", options{Tenant: "b", ID: "id", OrderKey: "k"}, "4", "duplicate")
		s.relay(s.client("relay"), nil)
		s.settle(0)
		s.wantTenants("/q", odd+":1", odd+":2", ":3", "b:4")
	})
}

func TestTenantsShareAKeyButNotAnID(t *testing.T) {
	onBoth(t, setup{}, func(s *service) {
		for _, tenant := range []string{"a", "b"} {
			s.commit("/keys", options{Tenant: tenant, Key: "7"}, "job", "duplicate")
			s.commit("/ids", options{Tenant: tenant, ID: "7"}, "job")
		}
		s.relay(s.Member(0), nil)
		if b := s.settle(1); len(b.Refused) != 1 || b.Refused[0].Tenant != "b" {
			s.t.Errorf("got %+v, want a held job of tenant b", b)
		}
		s.wantTenants("/keys", "a:job", "b:job")
		s.wantTaken(s.queue("/ids"), "job")
		s.settle(0)
		s.wantTenants("/ids", "b:job")
	})
}

// The relay decides whether to read the tenant column before it reads the rows.
func TestTenantOfAJobThatIsCommittedDuringARead(t *testing.T) {
	onPostgres(t, func(s *service) {
		late := s.begin()
		s.add(late, s.queue("/q"), options{Tenant: "acme"}, "late")
		s.commit("/q", options{}, "plain")
		var commit sync.Once
		s.relay(s.Member(0), func(_ context.Context, query string, after bool) error {
			if isRead(query) && !after {
				commit.Do(func() { wantErr(s.t, "Commit", late.Commit(), nil) })
			}
			return nil
		})
		s.settle(0)
		s.wantTenants("/q", "acme:late", ":plain")
		if n := s.logs.refused.Load(); n != 0 {
			s.t.Errorf("%d warnings of rejected jobs, want none", n)
		}
	})
}

func TestRefusedJobHoldsUpNoOtherTenantsOrderKey(t *testing.T) {
	onBoth(t, setup{config: zk.Config{MaxValueSize: 1000}}, func(s *service) {
		s.commit("/q", options{Tenant: "a", OrderKey: "k"}, strings.Repeat("x", 2000), "behind")
		s.commit("/q", options{Tenant: "b", OrderKey: "k"}, "1")
		s.commit("/q", options{OrderKey: "k"}, "2")
		s.relay(s.Member(0), nil)
		b := s.settle(2)
		if len(b.Refused) != 1 || b.Refused[0].Tenant != "a" {
			s.t.Fatalf("got %+v, want one rejected job of tenant a", b)
		}
		s.exec("DELETE FROM outbox WHERE seq = $1", b.Refused[0].Seq)
		s.settle(0)
		s.wantTenants("/q", "b:1", ":2", "a:behind")
	})
}

// A relay that knows no tenants builds its queue from the layout column.
func TestJobWithATenantIsUselessToARelayWithoutTenants(t *testing.T) {
	onBoth(t, setup{}, func(s *service) {
		must(s.t, s.tryTenant())
		q := s.queue("/q")
		q.Layout = recipes.Layout(s.number("SELECT layout FROM outbox"))
		wantErr(s.t, "the stored layout", q.CheckEnqueue(options{}), zk.ErrBadArguments)

		s.exec("UPDATE outbox SET error = 'a queue has no layout'") // as that relay does
		s.relay(s.Member(0), nil)
		s.settle(0)
		s.wantTenants("/q", "acme:job")
	})
}

func TestTableWithoutTenantColumnWorksUntilItIsAdded(t *testing.T) {
	onBoth(t, setup{}, func(s *service) {
		s.withoutTenantColumn()
		allow := s.forbid("/q")
		s.commit("/q", options{}, "plain")
		s.relay(s.Member(0), nil)
		s.settle(1)
		if err := s.tryTenant(); err == nil || !strings.Contains(err.Error(), "call EnsureSchema") {
			s.t.Errorf("got %v, want an error that names the remedy", err)
		}
		allow()
		s.settle(0)
		for range 2 {
			must(s.t, s.outbox.EnsureSchema(s.ctx, s.db))
		}
		must(s.t, s.tryTenant())
		s.settle(0)
		s.wantTenants("/q", ":plain", "acme:job")
		if n := s.logs.failed.Load(); n != 0 {
			s.t.Errorf("the relay has failed %d times, want never", n)
		}
	})
}

// A program without tenants must start as it did before they existed.
func TestTenantColumnDoesNotKeepAProgramFromStarting(t *testing.T) {
	onPostgres(t, func(s *service) {
		s.withoutTenantColumn()
		stranger := s.with("user=" + s.newRole("INSERT")).open(nil)
		defer stranger.Close()
		must(s.t, s.outbox.EnsureSchema(s.ctx, stranger))

		backup := s.begin()
		must(s.t, second(backup.Exec("SELECT FROM outbox")))
		began := time.Now()
		must(s.t, s.outbox.EnsureSchema(s.ctx, s.db))
		if took := time.Since(began); took > 5*time.Second {
			s.t.Errorf("EnsureSchema took %v, want a few seconds at most", took)
		}

		time.AfterFunc(300*time.Millisecond, func() { backup.Rollback() })
		must(s.t, s.outbox.EnsureSchema(s.ctx, s.db))
		must(s.t, s.tryTenant())
	})
}

func TestOutboxRejectsReplace(t *testing.T) {
	onBoth(t, setup{}, func(s *service) {
		tx := s.begin()
		err := zksql.Enqueue(s.ctx, tx, s.outbox, s.queue("/q"), nil, options{ID: "a", Replace: true})
		wantErr(s.t, "Enqueue", err, zk.ErrBadArguments)
		must(s.t, tx.Commit())
		s.settle(0)
	})
}

// A subscriber that lacks the column would stop replicating all of its tables.
func TestEnsureSchemaLeavesAPublishedTableAlone(t *testing.T) {
	for name, publish := range map[string]string{
		"table": "CREATE PUBLICATION %s FOR TABLE outbox",
		"child": "CREATE TABLE child () INHERITS (outbox); CREATE PUBLICATION %s FOR TABLE child",
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, newPostgres(t), setup{}, func(s *service) {
				s.withoutTenantColumn()
				s.exec(fmt.Sprintf(publish, "of_"+name))
				must(s.t, s.outbox.EnsureSchema(s.ctx, s.db))
				if err := s.tryTenant(); err == nil || !strings.Contains(err.Error(), "on the subscribers first") {
					s.t.Errorf("got %v, want an error that names the remedy", err)
				}
				s.commit("/q", options{}, "plain")

				s.exec("DROP PUBLICATION of_" + name)
				must(s.t, s.outbox.EnsureSchema(s.ctx, s.db))
				must(s.t, s.tryTenant())
			})
		})
	}
}
