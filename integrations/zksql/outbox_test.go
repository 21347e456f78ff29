// SPDX-License-Identifier: Apache-2.0

package zksql_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"log"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/zk/zk/integrations/zksql"
	"github.com/zk/zk/recipes"
)

type acceptingTx struct{}

func (acceptingTx) ExecContext(context.Context, string, ...any) (sql.Result, error) {
	return driver.RowsAffected(1), nil
}

// mailLog outlasts a test, because a process warns only once however often the test runs.
var mailLog strings.Builder

func TestEnqueueWarnsOnceOfAnEmptyStruct(t *testing.T) {
	type mail struct{ to string }
	defer log.SetOutput(log.Writer())
	log.SetOutput(&mailLog)
	outbox, err := zksql.NewOutbox(zksql.SQLite, "outbox")
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) { // In real time the log may lag behind the call.
		for range 3 {
			q := recipes.NewQueue[mail](nil, "/mail")
			if err := zksql.Enqueue(t.Context(), acceptingTx{}, outbox, q, mail{"ada"}, recipes.EnqueueOptions{}); err != nil {
				t.Fatal(err)
			}
		}
	})
	if n := strings.Count(mailLog.String(), "has no exported fields"); n != 1 {
		t.Errorf("got %d warnings, want 1", n)
	}
}
