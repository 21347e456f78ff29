// SPDX-License-Identifier: Apache-2.0

//go:build linux

package e2e

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/robfig/cron/v3"
	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/recipes/jobs"
)

// consoleOf opens a member, and a browser with its console at /write/ and /read/.
func consoleOf(t *testing.T) (*zk.Member, *browser) {
	m, b, _ := consoleBehindProxy(t)
	return m, b
}

// fits checks that the page needs no scrolling to the side, whatever the window.
func (b *browser) fits(name string) {
	b.Helper()
	for _, width := range []int64{390, 1120, 1280} {
		b.do(chromedp.EmulateViewport(width, 800))
		b.screenshot(fmt.Sprint(name, "-", width))
		if px := eval[int](b, `((e) => e.scrollWidth - e.clientWidth)(document.querySelector("#page"))`); px > 0 {
			b.Errorf("%s overflows by %d pixels in a window of %d, want 0", name, px, width)
		}
	}
}

// An operator learns that a queue fails, runs its retries, deletes some jobs,
// and purges its dead letters.
func TestConsoleOperatesFailingQueue(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	ok := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	m, b := consoleOf(t)
	const markup = "<img src=x onerror=alert(1)>"
	type job struct {
		Kind string `json:"kind"`
		Args string `json:"args"`
	}
	q, dead := recipes.NewQueue[job](m, "/shop/jobs"), recipes.NewQueue[job](m, "/dead/<b>jobs")
	ok(q.PutAll(ctx, job{"refund", "a"}, job{"refund", "b"}, job{"stop", ""}))
	working, stop := context.WithCancel(ctx)
	q.Work(working, 1, recipes.Retry[job]{Failed: dead}, func(_ context.Context, j *recipes.Message[job]) error {
		if j.Value.Kind == "stop" {
			stop()
			return nil
		}
		return recipes.ErrGiveUp
	})
	stop()
	ok(q.PutAll(ctx, job{"mail", "ada@example.com"}, job{"mail", "bob@example.com"}))
	for _, delay := range []time.Duration{0, 0, time.Hour, 0, 0, time.Hour} {
		j, err := q.Receive(ctx)
		ok(err)
		ok(j.Nack(ctx, delay))
	}
	ok(q.Put(ctx, job{markup, "slow"}))
	running, err := q.Receive(ctx)
	ok(err)
	defer running.Close()
	for i := range 4 {
		_, err := q.Enqueue(ctx, job{"reminder", fmt.Sprint("order ", i)}, recipes.EnqueueOptions{Delay: 24 * time.Hour, ID: fmt.Sprint("r", i)})
		ok(err)
	}
	has := func(status recipes.JobStatus, want int) {
		t.Helper()
		n := 0
		for _, err := range q.JobsByStatus(ctx, status, "") {
			ok(err)
			n++
		}
		if n != want {
			t.Errorf("%d jobs are %s, want %d", n, status, want)
		}
	}
	rows := func(n int) {
		t.Helper()
		b.do(chromedp.Poll(fmt.Sprint(`document.querySelectorAll("tbody tr").length === `, n), nil))
	}

	b.open("/read/#/")
	b.shows(".hero.bad li", "/shop/jobs has jobs that keep failing")
	b.screenshot("overview-failing")
	b.click(".hero a[href$='shop/jobs']")
	b.shows("tbody .kind", markup)
	if n := eval[int](b, `document.querySelectorAll("#page :is(button, [type=checkbox]):not([hidden])").length`); n != 0 {
		t.Errorf("a reader is offered %d buttons, want 0", n)
	}

	b.expects("404") // for a job or a queue that is gone
	b.open("/write/#/queues/shop/jobs")
	b.shows("tbody", "on "+m.ID()+" for ")
	b.shows("tbody .chip", "retry in")
	b.shows("[data-dead-letters]", "2 dead letters in "+dead.Path)
	b.fits("jobs")
	b.do(chromedp.SetValue("select[name=status]", "retrying"))
	rows(2)
	b.screenshot("retrying")
	b.click("[data-run-all]")
	b.shows("dialog", "all 2 retrying jobs")
	b.confirm()
	b.shows(".toast", "2 jobs made due")
	has(recipes.JobScheduled, 4)

	b.do(chromedp.SetValue("select[name=status]", "scheduled"))
	rows(4)
	b.click("tbody [data-run]")
	b.confirm()
	rows(3)
	b.click("tbody tr:nth-child(1) [type=checkbox]")
	b.click("tbody tr:nth-child(2) [type=checkbox]")
	b.shows("[data-delete-selected]", "Delete 2 selected")
	b.fits("selected")
	b.click("[data-delete-selected]")
	b.confirm()
	rows(1)
	b.do(chromedp.SendKeys("[role=search] input", "r3\r"))
	b.click(".found [data-run]")
	b.confirm()
	b.shows(".found .chip", "waiting")
	has(recipes.JobWaiting, 4)

	b.do(chromedp.SetValue("select[name=status]", "waiting"))
	b.shows("[data-delete-all]", "Delete all waiting")
	b.click("[data-delete-all]")
	b.confirm()
	b.shows(".toast", "4 jobs deleted")
	has(recipes.JobRunning, 1)

	b.click("[data-dead-letters] a")
	b.shows("tbody .kind", "refund")
	if data := eval[string](b, `document.querySelector("tbody .job").innerText`); data != `"a"` {
		t.Errorf("got the job %s, want only its arguments", data)
	}
	b.fits("purge")
	b.click("[data-purge]")
	b.confirm()
	b.shows(".summary", "0 jobs, 0 running, 0 dead letters")
}

// An operator sees why jobs wait, runs some, and deletes the others.
func TestConsoleShowsWhyJobsWait(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	ok := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	m, b := consoleOf(t)
	pool, charge := jobs.NewPool(m, "/shop/jobs"), jobs.Kind[int]{Name: "charge"}
	charge.Handle(pool, func(context.Context, *jobs.Job[int]) error {
		return recipes.RetryAfter(time.Hour, "payments: the API key has expired")
	})
	for order := range 6 {
		ok(pool.Queue.Put(ctx, charge.Payload(order)))
	}
	ok(pool.Queue.Put(ctx, jobs.Payload{Kind: "fax"}))
	var worker sync.WaitGroup
	t.Cleanup(worker.Wait)
	worker.Go(func() { pool.Work(ctx, 1) })

	b.open("/write/#/queues")
	b.shows("[data-label=retrying]", "6")
	b.fits("why-queues")
	b.click("tbody a.path")
	b.shows("tbody", "the API key has expired")
	b.shows("tbody", `no handler for the kind "fax"`)
	b.shows(".summary", "6 retrying")
	b.fits("why")
	ok(pool.Queue.SetPaused(ctx, true))
	b.do(chromedp.SetValue("select[name=status]", "retrying"))
	selectTwoOf := func(rows int) {
		b.do(chromedp.Poll(fmt.Sprint(`document.querySelectorAll("tbody tr").length === `, rows), nil))
		b.click("tbody tr:nth-child(1) [type=checkbox]")
		b.click("tbody tr:nth-child(2) [type=checkbox]")
		b.shows("[data-run-selected]", "Run 2 selected")
	}
	selectTwoOf(6)
	b.fits("why-selected")
	b.click("[data-run-selected]")
	b.confirm()
	b.shows(".toast", "2 jobs made due")

	b.expects("404")
	selectTwoOf(4)
	b.click("[data-delete-selected]")
	b.shows("dialog", "Delete 2 jobs?")
	for job, err := range pool.Queue.JobsByStatus(ctx, recipes.JobRetrying, "") {
		ok(err)
		ok(pool.Queue.Delete(ctx, job.Name))
		break
	}
	b.confirm()
	b.shows(".toast", "1 job deleted. The rest")
	b.do(chromedp.Poll(`!document.querySelector("[data-delete-selected]")`, nil))
	b.click("[data-delete-all]")
	b.shows("dialog", "all 2 retrying jobs")
	b.screenshot("why-delete-all")
}

// The schedules page has room for a path, and shows a cron expression.
func TestConsoleShowsSchedules(t *testing.T) {
	t.Parallel()
	m, b := consoleOf(t)
	var runs sync.WaitGroup
	t.Cleanup(runs.Wait)
	for i, expression := range []string{"30 2 * * MON-FRI", "@every 1s"} {
		schedule, err := cron.ParseStandard(expression)
		if err != nil {
			t.Fatal(err)
		}
		runs.Go(func() {
			recipes.NewCron(m, fmt.Sprint("/shop/cron/nightly-report-", i), schedule).Run(t.Context(), func(context.Context, *recipes.Tick) error {
				return errors.New("the database has closed the connection, after the report had been half written")
			})
		})
	}
	b.open("/write/#/schedules")
	b.shows("tbody", "30 2 * * 1-5")
	b.shows("tbody", "@every 1s")
	b.shows("tbody .error", "half written")
	b.fits("cron")
	for _, width := range []int64{1120, 1280} {
		b.do(chromedp.EmulateViewport(width, 800))
		if lines := eval[int](b, `document.querySelector("tbody .path").getClientRects().length`); lines != 1 {
			t.Errorf("a path takes %d lines in a window of %d, want 1", lines, width)
		}
	}
}
