// SPDX-License-Identifier: Apache-2.0

package e2e

import (
	"context"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/robfig/cron/v3"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

func onWeekdays(ctx context.Context, m *zk.Member, job func(context.Context, *recipes.Tick) error) error {
	schedule, err := cron.ParseStandard("30 2 * * MON-FRI")
	if err != nil {
		return err
	}
	return recipes.NewCron(m, "/app/report", schedule).Run(ctx, job)
}

// docs/cron.md shows onWeekdays, which the root module cannot compile.
func TestCronPage(t *testing.T) {
	page := must(os.ReadFile("../../docs/cron.md"))(t)
	source := strings.ReplaceAll(string(must(os.ReadFile("cronpage_test.go"))(t)), "\n\t", "\n")
	block := regexp.MustCompile("(?ms)^```golang\n(.*?)^```$").FindSubmatch(page)
	if block == nil || !strings.Contains(source, string(block[1])) {
		t.Error("the page does not show onWeekdays")
	}

	m := must(zk.Open(t.Context(), zk.Config{}))(t)
	defer m.Close()
	s := must(m.Session(t.Context()))(t)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	stopped := make(chan error, 1)
	go func() {
		defer stop()
		stopped <- onWeekdays(ctx, m, func(context.Context, *recipes.Tick) error { return nil })
	}()
	for z, err := range s.WatchValue(ctx, "/app/report/cron-status") {
		if err != nil || z.Data != "" {
			break
		}
	}
	stop()
	if err := <-stopped; !recipes.Ended(ctx, err) {
		t.Error(err)
	}
	next := must(recipes.NewCron(m, "/app/report", nil).Status(t.Context()))(t).Next
	if next.UTC().Format("15:04") != "02:30" {
		t.Errorf("the next tick is %v", next)
	}
}
