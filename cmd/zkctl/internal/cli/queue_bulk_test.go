// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/recipes"
)

func TestQueueShowsAndDeletesRetries(t *testing.T) {
	t.Parallel()
	m, addr := embed(t)
	useServers(t, addr)
	queue := func(args string) result { return zkctl(t, "", strings.Fields("queue "+args)...) }
	mail := recipes.NewQueue[string](m, "/mail")
	must(t, mail.PutAll(t.Context(), "fail", "stop"))
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	mail.Work(ctx, 1, recipes.Retry[string]{After: time.Hour}, func(_ context.Context, job *recipes.Message[string]) error {
		if job.Value == "stop" {
			stop()
			return nil
		}
		return errors.New("no route")
	})
	list := queue("list /mail --status retrying").out
	if stats := queue("stats /mail").out; !strings.Contains(list, "no route") || !strings.Contains(stats, "retrying = 1") {
		t.Fatalf("got %q and %q, want the error and one retry", list, stats)
	}
	for _, command := range []string{"purge", "run-now"} {
		for path, want := range map[string]bool{"/mail": false, "/mial": true} {
			if got := queue(command + " --status scheduled " + path); strings.Contains(fmt.Sprint(got), "spelled") != want {
				t.Errorf("%s %s: got %v, want a warning: %v", command, path, got, want)
			}
		}
	}
	queue("delete /mail entry-100-0000000001.1 "+strings.Fields(list)[0]).want(t, exit.NoNode, "")
	queue("list /mail").want(t, 0, "")
}

func TestQueueActsOnManyJobs(t *testing.T) {
	testsize.SkipByDefault(t, "it starts many commands")
	t.Parallel()
	m, addr := embed(t)
	useServers(t, addr)
	queue := func(args string) result { return zkctl(t, "", strings.Fields("queue "+args)...) }
	queue(`enqueue /mail {"kind":"welcome\n","args":1} --id w`).want(t, 0, "added\n")
	mail := recipes.NewQueue[any](m, "/mail")
	job, err := mail.Receive(t.Context())
	must(t, err)
	if got := strings.Fields(queue("list /mail --long").out); len(got) != 11 || got[8] != `"welcome\n"` || got[9] != m.ID() {
		t.Errorf("got %q, want the kind, the member and a time at the end", got)
	}
	if got := queue("job /mail w").out; !strings.Contains(got, "runner = "+m.ID()) || !strings.Contains(got, "started = ") {
		t.Errorf("got %q, want its runner and its start", got)
	}
	must(t, job.Nack(t.Context(), time.Hour))
	for _, id := range []string{"a", "b", "c", "d", "e"} {
		queue("enqueue /mail 1 --delay 1h --id "+id).want(t, 0, "added\n")
	}
	var names []string
	for line := range strings.Lines(queue("list /mail --status scheduled").out) {
		names = append(names, strings.Fields(line)[0])
	}
	if len(names) != 5 {
		t.Fatalf("got %q, want five scheduled jobs", names)
	}
	for _, args := range []string{
		"run-now /mail", "run-now /mail --status waiting", "run-now /mail --status delayed --id a", "run-now /mail --id=",
		"run-now /mail --status delayed " + names[0], "purge /mail", "purge /mail --status running",
		"purge /mail --status delayed " + names[0], "delete /mail",
	} {
		queue(args).want(t, exit.Usage, "")
	}
	queue("run-now /mail --status retrying").want(t, 0, "1\n")
	queue("run-now /mail --id a -o json").want(t, 0, `{"count":1}`+"\n")
	queue("run-now /mail "+names[1]).want(t, 0, "1\n")
	queue("run-now /mail "+names[1]).want(t, exit.NoNode, "")
	queue("delete /mail "+names[2]+" "+names[3]).want(t, 0, "")
	queue("purge /mail --status scheduled").want(t, 0, "1\n")

	must(t, mail.Put(t.Context(), "stop"))
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	mail.Work(ctx, 1, recipes.Retry[any]{Failed: recipes.NewQueue[any](m, "/dead/mail")}, func(_ context.Context, job *recipes.Message[any]) error {
		if job.Value == "stop" {
			stop()
			return nil
		}
		return recipes.ErrGiveUp
	})
	queue("dead-letters /mail").want(t, 0, "/dead/mail  3\n")
	queue("dead-letters /mail /dead -o json").want(t, 0, `[{"path":"/dead/mail","count":3}]`+"\n")
	queue("purge /dead/mail --status dead").want(t, 0, "3\n")
	queue("dead-letters /mail").want(t, 0, "")
}

func TestQueueShowsGivenUpJobsAndOutcomes(t *testing.T) {
	t.Parallel()
	m, addr := embed(t)
	useServers(t, addr)
	queue := func(args string) result { return zkctl(t, "", strings.Fields("queue "+args)...) }
	mail := recipes.NewQueue[string](m, "/mail")
	must(t, mail.Put(t.Context(), "give up"))
	queue(`enqueue /mail "stop" --id a --keep 1h`).want(t, 0, "added\n")
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	mail.Work(ctx, 1, recipes.Retry[string]{}, func(_ context.Context, job *recipes.Message[string]) error {
		if job.Value == "stop" {
			stop()
			return nil
		}
		return recipes.ErrGiveUp
	})
	queue("stats /mail").want(t, 0, "jobs = 0\nclaimed = 0\ndeadLetters = 0\nage = 0s\noutcomes = 1\n")
	queue("purge /mail --status done").want(t, 0, "1\n")
	queue("dead-letters /mail").want(t, 0, "/mail/zk-given-up  1\n")
	queue("redrive /mail/zk-given-up --all").want(t, 0, "1\n")
}
