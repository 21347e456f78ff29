// SPDX-License-Identifier: Apache-2.0

//go:build unix

package sqltest

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/zk/zk/internal/test/testsize"
)

// The relay's statements are prepared while the statistics say that the table is
// empty. A tenth as many held jobs come before the backlog. The test counts the rows
// and index entries that PostgreSQL reads.
func TestLargeBacklogCostsNoMoreForEachJob(t *testing.T) {
	testsize.LongOnly(t, "relays 110,000 jobs")
	cost := map[int]float64{}
	for _, backlog := range []int{10_000, 100_000} {
		simulate(t, newPostgres(t), setup{}, func(s *service) {
			s.exec("VACUUM ANALYZE outbox")
			stop := s.relay(s.Member(0), nil)
			sent := 0
			commit := func(path string, n int) {
				tx := s.begin()
				s.add(tx, s.queue(path), options{OrderKey: "k"}, "job")
				const columns = `added_ms, lane, queue_id, queue, layout, max_items, payload, dedup_key, job_id, order_key, window_ns, keep_ns, delay_ns, priority`
				_, err := tx.Exec(`INSERT INTO outbox (nonce, `+columns+`) SELECT nonce # n, `+columns+` FROM outbox, generate_series(2, $1) n
					WHERE seq = lastval()`, n)
				must(s.t, err)
				must(s.t, tx.Commit())
			}
			send := func(n int) {
				commit("/q", n)
				sent += n
				eventually(s.t, "the jobs do not arrive", func() bool {
					got, _ := s.queue("/q").Len(s.ctx)
					return got == sent
				})
			}
			for range 8 {
				send(1)
				send(20)
			}
			s.forbid("/held")
			commit("/held", backlog/10)
			send(backlog)
			stop() // a connection reports its counters when it ends
			var read, deleted int
			eventually(s.t, "PostgreSQL does not count the deletes", func() bool {
				must(s.t, s.db.QueryRow(`SELECT n_tup_del, seq_tup_read + (SELECT sum(idx_tup_read) FROM pg_stat_user_indexes i WHERE i.relid = t.relid)
					FROM pg_stat_user_tables t WHERE relid = 'outbox'::regclass`).Scan(&deleted, &read))
				return deleted > backlog-256
			})
			cost[backlog] = float64(read) / float64(backlog)
		})
	}
	t.Logf("reads for each job, by backlog: %v", cost)
	if cost[100_000] > 1.2*cost[10_000] {
		t.Errorf("reads for each job, by backlog: %v, want no more for the larger", cost)
	}
}

func TestSQLiteLoadsOnlyThePayloadsThatItRelays(t *testing.T) {
	testsize.LongOnly(t, "writes 40 MB")
	if _, err := os.Stat("/proc/self/io"); err != nil {
		t.Skip("SKIPPED: this system does not count the bytes that a process reads")
	}
	simulate(t, newSQLite(t), setup{}, func(s *service) {
		bytesRead := func() (n int) {
			counters, err := os.ReadFile("/proc/self/io")
			must(s.t, err)
			must(s.t, second(fmt.Sscanf(string(counters), "rchar: %d", &n)))
			return n
		}
		s.commit("/q", options{}, numbered(strings.Repeat("x", 100_000), 400)...)
		before, read := bytesRead(), make(chan struct{})
		s.relay(s.Member(0), func(ctx context.Context, query string, _ bool) error {
			if strings.HasPrefix(query, "DELETE") {
				close(read)
				<-ctx.Done()
			}
			return ctx.Err()
		})
		<-read
		if n := bytesRead() - before; n > 10<<20 {
			s.t.Errorf("the first batch took %d bytes of reads, want at most 10 MiB", n)
		}
	})
}
