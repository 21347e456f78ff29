// SPDX-License-Identifier: Apache-2.0

//go:build linux

package e2e

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/recipes"
)

func wantJobs(t *testing.T, q *recipes.Queue[string], want ...string) {
	t.Helper()
	var got []string
	for job, err := range q.Jobs(t.Context(), "") {
		testkit.Must(t, err)
		got = append(got, job.Value)
	}
	if !slices.Equal(got, want) {
		t.Errorf("%s has the jobs %q, want %q", q.Path, got, want)
	}
}

// giveUp makes the next n jobs of q dead letters, with the given error.
func giveUp(t *testing.T, q, dead *recipes.Queue[string], n int, why string) {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	left := must(dead.Len(ctx))(t) + n
	var worker sync.WaitGroup
	defer worker.Wait()
	defer stop()
	worker.Go(func() {
		q.Work(ctx, 1, recipes.Retry[string]{Times: 1, Failed: dead}, func(context.Context, *recipes.Message[string]) error { return errors.New(why) })
	})
	waitFor(t, "the dead letters", func() bool { return must(dead.Len(ctx))(t) == left })
}

// An action changes the jobs that its dialog showed, even after a retry, and no
// job that has arrived since.
func TestConsoleChangesOnlyConfirmedJobs(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	m, b := consoleOf(t)
	b.expects("404")
	q := recipes.NewQueue[string](m, "/mail")
	testkit.Must(t, q.Put(ctx, "old"))
	b.open("/write/#/queues/mail")
	b.click("tbody [data-delete]")
	b.shows("dialog", `"old"`)
	testkit.Must(t, must(m.Session(ctx))(t).DeleteTree(ctx, "/mail")) // as when it has drained
	testkit.Must(t, q.Put(ctx, "newer"))
	b.confirm()
	b.shows(".toast.bad", "0 jobs deleted")
	wantJobs(t, q, "newer")

	retry := func() {
		t.Helper()
		must(q.RunNow(ctx, recipes.JobDelayed))(t)
		testkit.Must(t, must(q.Receive(ctx))(t).Nack(ctx, time.Hour))
	}
	for _, action := range []struct{ button, done string }{{"run", "1 job made due"}, {"delete", "1 job deleted"}} {
		retry()
		b.shows("tbody .chip", "retry in")
		b.click("tbody [data-" + action.button + "]")
		retry()
		b.confirm()
		b.shows(".toast.done", action.done)
	}
	wantJobs(t, q)

	schedule := func(job string) { must(q.Enqueue(ctx, job, recipes.EnqueueOptions{Delay: time.Hour}))(t) }
	for range 1100 {
		schedule("shown")
	}
	b.fill("select[name=status]", "scheduled")
	b.click("[data-delete-all]")
	b.shows("dialog", "Delete all 1,100 scheduled jobs of /mail?")
	b.fits("delete-all")
	schedule("later")
	b.confirm()
	b.shows(".toast", "1,100 jobs deleted")
	wantJobs(t, q, "later")

	must(q.Enqueue(ctx, "first", recipes.EnqueueOptions{ID: "report"}))(t)
	running := must(q.Receive(ctx))(t)
	b.fill("select[name=status]", "running")
	b.click("tbody [data-cancel]")
	testkit.Must(t, running.Ack(ctx))
	must(q.Enqueue(ctx, "second", recipes.EnqueueOptions{ID: "report"}))(t)
	b.confirm()
	wantJobs(t, q, "later", "second")
}

// Enqueuing shows that it is pending, and can be repeated if its outcome is
// unknown.
func TestConsoleEnqueuesOnce(t *testing.T) {
	t.Parallel()
	m, b, proxy := consoleBehindProxy(t)
	b.expects("Failed to load resource")
	q := recipes.NewQueue[string](m, "/mail")
	answer := make(chan struct{})
	proxy.breaks("POST ", func(w http.ResponseWriter, r *http.Request, member http.Handler) {
		r.Header.Del("Idempotency-Key") // as if the member had restarted since
		member.ServeHTTP(httptest.NewRecorder(), r)
		heldUntil(answer)(w, r, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { badGateway(w, r, nil) }))
	})
	b.open("/write/#/queues/mail")
	b.click("[data-enqueue]")
	b.fill("[name=job]", `"once"`)
	b.submit()
	b.shows("dialog .pending", "Waiting")
	b.fits("enqueue-pending")
	b.click("dialog [type=button]")
	b.shows(".toast.pending", "Enqueue")
	close(answer)
	b.shows(".toast.bad", "The outcome is unknown")
	b.fits("enqueue-unknown")
	proxy.heal()
	b.reload()
	enqueue := func(job, id, keep string) {
		b.click("[data-enqueue]")
		b.fill("[name=job]", job)
		b.fill("[name=id]", id)
		b.fill("[name=keep]", keep)
		b.submit()
	}
	enqueue(`"once"`, "", "")
	b.shows(".toast", "Not enqueued again")
	b.gone("dialog")
	wantJobs(t, q, "once")

	for _, job := range [][3]string{{`"once"`}, {`"named"`, "a", "7d"}} { // now the operator means another job
		enqueue(job[0], job[1], job[2])
		b.gone("dialog")
	}
	enqueue(`"duplicate"`, "a", "")
	b.shows("dialog .note.bad", "Not enqueued")
	b.until(`document.querySelector("[name=job]").value === '"duplicate"'`)
	wantJobs(t, q, "once", "once", "named")
}

// A search by ID leads to the dead letter and its whole error, and a redrive
// does not send it to a mistyped path.
func TestConsoleFollowsAFailure(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	m, b := consoleOf(t)
	b.expects("404")
	q, dead := recipes.NewQueue[string](m, "/shop/mail"), recipes.NewQueue[string](m, "/shop/mail-dead")
	must(q.Enqueue(ctx, "plain", recipes.EnqueueOptions{ID: "plain"}))(t)
	must(q.Enqueue(ctx, "kept", recipes.EnqueueOptions{ID: "kept", Keep: time.Hour}))(t)
	testkit.Must(t, q.Put(ctx, "third"))
	giveUp(t, q, dead, 3, "panic: nil map\n"+strings.Repeat("main.send(0xc000123456)\n\t/app/mail.go:17\n", 10)+"the root cause")
	must(recipes.NewLock(m, "/shop/lock").Acquire(ctx))(t)

	b.open("/write/#/queues/shop/mail")
	for _, id := range []string{"kept", "plain "} {
		b.fill("[role=search] input", "")
		b.do(chromedp.SendKeys("[role=search] input", id+kb.Enter, chromedp.ByQuery))
		b.shows(".found h2", strings.TrimSpace(id))
		b.shows(".found", "It is in /shop/mail-dead")
	}
	b.reload()
	b.shows(".found .chip", "dead letter")
	if eval[bool](b, `document.querySelector(".found").innerText.includes("the root cause")`) {
		t.Error("a long error is expanded from the start")
	}
	b.fits("found-dead")
	b.click(".found summary")
	b.shows(".found", "the root cause")
	b.click(".found [data-redrive]")
	for _, to := range []string{"/shop/mial", "/shop/lock"} {
		b.fill("[name=to]", to)
		b.submit()
		b.shows("dialog .note.bad", "No job or worker is at "+to)
	}
	b.fits("redrive-mistyped")
	wantJobs(t, dead, "plain", "kept", "third")
	b.fill("[name=to]", "")
	b.confirm()
	b.shows(".found .chip", "waiting")

	b.open("/write/#/queues/shop/mail-dead")
	b.click("tbody tr:last-child [type=checkbox]")
	b.click("[data-redrive-selected]")
	b.confirm()
	wantJobs(t, q, "plain", "third")
	b.click("[data-redrive-all]")
	b.shows("dialog", "Redrive 1 dead letter of /shop/mail-dead?")
}

// A search that could not cover the whole tree does not deny that a dead letter
// exists.
func TestConsoleAdmitsAnIncompleteSearch(t *testing.T) {
	t.Parallel()
	_, b, proxy := consoleBehindProxy(t)
	b.expects("404")
	proxy.breaks("/dead-letters/", func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
		fmt.Fprint(w, `{"queues": [], "complete": false}`)
	})
	b.open("/write/#/queues/mail?id=report")
	b.shows(".found", "too large to search completely")
}

// A schedule shows its last error while it runs again.
func TestConsoleShowsFailuresOfARunningSchedule(t *testing.T) {
	t.Parallel()
	m, b := consoleOf(t)
	var runs sync.WaitGroup
	t.Cleanup(runs.Wait)
	runs.Go(func() {
		n := 0
		recipes.NewCron(m, "/shop/report", recipes.Every(10*time.Millisecond)).Run(t.Context(), func(ctx context.Context, _ *recipes.Tick) error {
			if n++; n > 2 {
				<-ctx.Done()
			}
			return errors.New("the database has closed the connection")
		})
	})
	b.open("/write/#/schedules")
	b.until(`/running\s*2 failures in a row\s*the database has closed/.test(document.querySelector("tbody")?.innerText)`)
	b.click("[data-run]")
	b.confirm()
	b.shows("tbody", "run requested, waiting for this run to end")
	b.fits("schedule-failing")
	b.open("/write/#/")
	b.shows(".hero.bad", "2 times in a row: the database has closed")
}

// A holder is shown without the time for which it has waited, and a release
// that comes too late says so.
func TestConsoleShowsLockHolders(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	m, b := consoleOf(t)
	b.expects("412")
	held := must((&recipes.Lock{Session: m, Path: "/report", Data: []byte("first")}).Acquire(ctx))(t)
	waiter := must(m.NewSession(ctx, zk.SessionConfig{}))(t)
	granted := make(chan error, 1)
	go func() {
		_, err := (&recipes.Lock{Session: waiter, Path: "/report", Data: []byte("second")}).Acquire(ctx)
		granted <- err
	}()
	b.open("/write/#/recipes")
	b.shows(".waiting .since", "s")
	b.fits("locks")
	b.click(".recipe button.danger")
	testkit.Must(t, errors.Join(held.Release(ctx), <-granted))
	b.submit()
	b.shows("dialog .note.bad", "This holder no longer has the lock")
	b.shows(".holders", "second")
	b.gone(".holders .since")
}

// The focus stays on its job while the table changes, and a long path and ID
// are readable on a phone.
func TestConsoleKeepsFocusAndFitsAPhone(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	m, b := consoleOf(t)
	const path, id = "/production/europe-west/billing/invoices/outgoing-mail-dead", "invoice-2027-000123"
	q := recipes.NewQueue[string](m, path)
	testkit.Must(t, q.PutAll(ctx, "a", "b", "c"))
	must(q.Enqueue(ctx, "mine", recipes.EnqueueOptions{Delay: time.Hour, ID: id}))(t)
	b.open("/write/#/queues" + path + "?id=" + id)
	b.shows(".found h2", id)
	b.fits("found-delayed")
	b.do(chromedp.EmulateViewport(390, 844))
	b.until(`((e) => e.clientHeight < 50)(document.querySelector(".found h2")) && ((e) => e.scrollWidth <= e.clientWidth)(document.querySelector("h1"))`)

	b.do(chromedp.Focus("tbody [data-run]", chromedp.ByQuery))
	for range 3 {
		must(q.Take(ctx))(t)
	}
	b.until(`document.querySelectorAll("tbody tr").length === 1`)
	b.do(chromedp.KeyEvent(kb.Enter))
	b.shows("dialog", "Run this job now?")
	b.shows("dialog", id)
	b.do(chromedp.KeyEvent(kb.Escape))
	b.gone("dialog")
	b.until(`document.activeElement.matches("tbody [data-run]")`)
	must(q.RunNow(ctx, recipes.JobDelayed))(t)
	b.gone("tbody [data-run]")
	if eval[bool](b, `document.activeElement.matches("button")`) {
		t.Error("the focus has moved from Run now to another button")
	}

	testkit.Must(t, q.SetLimit(ctx, 2))
	b.shows(".summary", "limit 2")
	b.click("[data-limit]")
	b.do(chromedp.KeyEvent("5" + kb.Enter))
	b.shows(".summary .chip", "limit 5")
}

// Back and Reload return to the same filter and page, and a selection lasts
// from page to page.
func TestConsoleKeepsItsPlace(t *testing.T) {
	t.Parallel()
	m, b := consoleOf(t)
	q := recipes.NewQueue[string](m, "/mail")
	for i := range 120 {
		testkit.Must(t, q.Put(t.Context(), fmt.Sprint("job ", i)))
	}
	b.open("/write/#/queues/mail")
	b.fill("select[name=status]", "waiting")
	for page := 2; page <= 3; page++ {
		b.shows(".summary", "50 matches on this page")
		b.click("tbody [type=checkbox]")
		b.click("[data-turn=next]")
		b.shows(".pager", fmt.Sprint("Page ", page))
	}
	b.shows("[data-delete-selected]", "Delete 2 selected")
	same := func() {
		t.Helper()
		b.shows(".pager", "Page 3")
		b.shows("tbody tr:first-child", "job 100")
		b.until(`document.querySelector("select").value === "waiting"`)
	}
	b.click("tbody a.path")
	b.shows(".data pre", "job 100")
	b.do(chromedp.Evaluate("history.back()", nil))
	same()
	b.reload()
	same()
	b.click("[data-turn=previous]")
	b.shows("tbody tr:first-child", "job 50")
}

// The table can be filtered by tenant, and its bulk actions then leave the other
// tenants alone.
func TestConsoleFiltersByTenant(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	m, b, _ := consoleBehindProxy(t)
	const acme = "<b>acme</b> & co"
	q, dead := recipes.NewQueue[string](m, "/mail"), recipes.NewQueue[string](m, "/dead")
	add := func(job, tenant string, delay time.Duration) {
		must(q.Enqueue(ctx, job, recipes.EnqueueOptions{Tenant: tenant, Delay: delay}))(t)
	}
	add("a dead", acme, 0)
	add("g dead", "globex", 0)
	giveUp(t, q, dead, 2, "no mailbox")
	add("a 1", acme, time.Hour)
	add("g 1", "globex", time.Hour)
	add("a 2", acme, time.Hour)
	add("none", "", time.Hour)
	testkit.Must(t, q.Tenant(acme).SetPaused(ctx, true))

	b.open("/write/#/queues/mail?status=scheduled")
	b.shows("[data-label=tenant]", "globex")
	b.fits("tenants")
	b.click("tbody tr:nth-child(2) [type=checkbox]")
	b.shows("[data-delete-selected]", "1 selected")
	b.fill("[name=tenant]", acme)
	b.shows(".summary", "2 matches")
	b.shows(".summary .chip", "tenant paused")
	b.gone("[data-delete-selected], [data-pause]")
	b.reload()
	b.click("[data-delete-all]")
	b.shows("dialog", "Delete all 2 scheduled jobs of the tenant "+acme+" in /mail?")
	b.fits("tenant-delete")
	add("a later", acme, time.Hour)
	b.confirm()
	wantJobs(t, q, "g 1", "none", "a later")

	b.click("[data-run-all]")
	b.shows("dialog", "Run 1 scheduled job of the tenant")
	b.confirm()

	b.open("/write/#/queues/dead")
	b.until(`[...document.querySelectorAll("[data-label=tenant] a")].find((a) => a.innerText === "globex" && (a.click(), true)) !== undefined`)
	b.shows(".summary .tenant", "1 job,")
	b.click("[data-redrive-all]")
	b.confirm()
	wantJobs(t, dead, "a dead")
}
