// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/wire"
)

// inAYear is a schedule that does not tick during a test.
type inAYear struct{}

func (inAYear) Next(t time.Time) time.Time { return t.AddDate(1, 0, 0) }

func TestScheduleSubcommands(t *testing.T) {
	t.Parallel()
	_, addr := serve(t)
	useServers(t, addr)
	schedule := func(args ...string) result { return zkctl(t, "", append([]string{"schedule"}, args...)...) }
	schedule("list", "-o", "json").want(t, 0, "[]\n")

	src, err := wire.Open(t.Context(), wire.ClientConfig{Servers: []string{addr}, Logger: slog.New(slog.DiscardHandler)})
	must(t, err)
	defer src.Close()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	done := make(chan error, 1)
	go func() {
		done <- recipes.NewCron(src, "/app/report", inAYear{}).Run(ctx, func(context.Context, *recipes.Tick) error {
			return errors.New("no disk\n\x1b[2J")
		})
	}()
	eventually(t, "the job is listed", func() bool { return strings.Contains(schedule("list").out, "  new  ") })
	schedule("pause", "/app/report").want(t, 0, "")
	schedule("list", "/app").want(t, 0, "/app/report  -  UTC  new,paused  -  -  -\n")
	schedule("run", "/app/report").want(t, 0, "")
	eventually(t, "the job has run", func() bool {
		out := schedule("list", "/app/report").out
		return strings.Contains(out, "  failed,paused  ") && strings.HasSuffix(out, `"no disk\n\x1b[2J"`+"\n")
	})
	stop()
	<-done
	schedule("resume", "/app/report").want(t, 0, "")
	schedule("run", "/app/report").want(t, 0, "")

	zkctl(t, "", "create", "-p", "/a/cron-status", "nonsense").want(t, 0, "/a/cron-status\n")
	var list []jsonSchedule
	r := schedule("list", "-o", "json")
	must(t, json.Unmarshal([]byte(r.out), &list))
	if len(list) != 1 || list[0].Paused || !list[0].Requested || !list[0].Manual || list[0].Next.IsZero() || !strings.Contains(r.err, "/a/cron-status") {
		t.Errorf("got %+v, %s, want one schedule with a manual run requested, and a note of /a/cron-status", list, r.err)
	}

	for args, code := range map[string]int{
		"": exit.Usage, "pause": exit.Usage, "run /a /b": exit.Usage, "run report": exit.Usage,
		"list /typo": exit.NoNode, "pause /app": exit.NoNode, "resume /typo": exit.NoNode, "run /typo": exit.NoNode,
	} {
		if r := schedule(strings.Fields(args)...); r.code != code {
			t.Errorf("schedule %s: code %d, want %d: %s", args, r.code, code, r.err)
		}
	}
}
