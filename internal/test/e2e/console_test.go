// SPDX-License-Identifier: Apache-2.0

//go:build linux

package e2e

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	"github.com/zk/zk"
	"github.com/zk/zk/admin"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/zktest"
)

// chromium finds Debian's Chromium, or another one in PATH.
func chromium(t *testing.T) string {
	for _, name := range []string{"chromium", "chromium-browser", "google-chrome"} {
		if path, err := exec.LookPath(name); err == nil {
			return path
		}
	}
	needFiles(t, "chromium")
	return ""
}

// The type annotations in the console's comments are correct.
func TestConsoleTypeChecks(t *testing.T) {
	tsc := filepath.Join(nodeModules(t), "typescript", "bin", "tsc")
	needFiles(t, "node", tsc)
	if out, err := exec.CommandContext(t.Context(), "node", tsc, "--project", "../../../admin/ui/jsconfig.json").CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

// browser is one page. Any error that it logs, and any request to another host,
// fails the test.
type browser struct {
	*testing.T
	ctx  context.Context
	base string
	mu   sync.Mutex
	may  string // an expected error

	keeps     atomic.Bool  // whether to refuse when the page asks to discard changes
	questions atomic.Int32 // how often it has asked
}

func browse(t *testing.T, base string) *browser {
	opts := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.ExecPath(chromium(t)), chromedp.Flag("disable-quic", true), chromedp.Flag("disable-component-update", true), chromedp.WindowSize(1280, 800))
	if os.Geteuid() == 0 {
		opts = append(opts, chromedp.NoSandbox)
	}
	ctx, stop := chromedp.NewExecAllocator(t.Context(), opts...)
	t.Cleanup(stop)
	ctx, cancel := chromedp.NewContext(ctx, chromedp.WithErrorf(func(string, ...any) {})) // about unknown events
	t.Cleanup(cancel)
	b := &browser{T: t, ctx: ctx, base: base}
	complain := func(text string) {
		b.mu.Lock()
		defer b.mu.Unlock()
		if b.may == "" || !strings.Contains(text, b.may) {
			t.Errorf("the browser logged: %s", text)
		}
	}
	chromedp.ListenTarget(ctx, func(ev any) {
		switch ev := ev.(type) {
		case *runtime.EventExceptionThrown:
			complain(ev.ExceptionDetails.Error())
		case *log.EventEntryAdded:
			complain(ev.Entry.Text)
		case *page.EventJavascriptDialogOpening:
			discard := !b.keeps.Load()
			b.questions.Add(1)
			go chromedp.Run(ctx, page.HandleJavaScriptDialog(discard))
		case *network.EventRequestWillBeSent:
			if !strings.HasPrefix(ev.Request.URL, base) {
				t.Errorf("the page requests %s, want only URLs below %s", ev.Request.URL, base)
			}
		}
	})
	if err := chromedp.Run(ctx); err != nil { // the browser lives as long as the context of the first call
		t.Fatal(err)
	}
	return b
}

// expects names the one error that is allowed.
func (b *browser) expects(text string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.may = text
}

func (b *browser) do(actions ...chromedp.Action) {
	b.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, bound)
	defer cancel()
	if err := chromedp.Run(ctx, actions...); err != nil {
		b.Fatal(err)
	}
}

// open waits until chromedp has the new document too. A Poll would otherwise run in the last one.
func (b *browser) open(hash string) {
	b.Helper()
	b.do(chromedp.Navigate("about:blank"), chromedp.Navigate(b.base+hash), chromedp.WaitReady("#page", chromedp.ByQuery))
}

// shows waits until the element that a selector finds contains a text.
func (b *browser) shows(selector, text string) {
	b.Helper()
	b.until(`[...document.querySelectorAll(%q)].some((e) => e.innerText.includes(%q))`, selector, text)
}

// until waits until a script, which is formatted with args, returns true.
func (b *browser) until(script string, args ...any) {
	b.Helper()
	script = fmt.Sprintf(script, args...)
	ctx, cancel := context.WithTimeout(b.ctx, 2*bound)
	defer cancel()
	if err := chromedp.Run(ctx, chromedp.Poll(script, nil, chromedp.WithPollingTimeout(bound), chromedp.WithPollingInterval(20*time.Millisecond))); err != nil {
		b.Fatalf("%v, want %s. The page reads:\n%.3000s", err, script, eval[string](b, `document.body.innerText`))
	}
}

// waitFor waits for a condition outside the page.
var waitFor = testkit.Poll(20*time.Millisecond, bound)

func (b *browser) reload() {
	b.Helper()
	b.do(chromedp.Reload(), chromedp.WaitReady("#page", chromedp.ByQuery))
}

// gone waits until a selector finds nothing.
func (b *browser) gone(selector string) {
	b.Helper()
	b.until(`!document.querySelector(%q)`, selector)
}

// submit presses the button that confirms the open dialog.
func (b *browser) submit() {
	b.Helper()
	b.click("dialog button:not([type=button], [aria-disabled=true])")
}

// confirm confirms the open dialog, and waits until its action has succeeded.
func (b *browser) confirm() {
	b.Helper()
	b.submit()
	b.gone("dialog")
}

// dismiss closes the open dialog without confirming it.
func (b *browser) dismiss() {
	b.Helper()
	b.do(chromedp.KeyEvent(kb.Escape))
	b.gone("dialog")
}

// fill replaces the value of a field, as typing would.
func (b *browser) fill(selector, value string) {
	b.Helper()
	b.until(`((e) => e && (e.value = %q, e.dispatchEvent(new Event("input", {bubbles: true}))))(document.querySelector(%q))`, value, selector)
}

func eval[T any](b *browser, script string) (v T) {
	b.Helper()
	b.do(chromedp.Evaluate(script, &v))
	return v
}

var screens = flag.String("screens", "", "directory for screenshots of the console")

// screenshot saves light and dark screenshots, if they were requested.
func (b *browser) screenshot(name string) {
	b.Helper()
	if *screens == "" {
		return
	}
	for _, scheme := range []string{"dark", "light"} {
		var png []byte
		b.do(emulation.SetEmulatedMedia().WithFeatures([]*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}}), chromedp.Poll(`!document.getAnimations().length`, nil), chromedp.CaptureScreenshot(&png))
		if err := os.WriteFile(filepath.Join(*screens, name+"-"+scheme+".png"), png, 0o644); err != nil {
			b.Error(err)
		}
	}
}

// In a real browser, an operator can find and change a value, see who holds
// each lock, and check the members' health.
func TestConsoleWorksInBrowser(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	ok := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	c, err := zktest.Open(ctx, 3, zktest.Config{Base: zk.Config{Logger: slog.New(slog.DiscardHandler)}})
	ok(err)
	t.Cleanup(func() { c.Close() })
	leader, err := c.Leader(ctx)
	ok(err)
	m := c.Member((leader + 1) % 3)
	s, err := m.Session(ctx)
	ok(err)
	for _, p := range []string{"/config/mail", "/config/<img src=x onerror=alert(1)>", "/many/x"} {
		_, err = s.Create(ctx, p, []byte(`{"host":"<b>one</b>"}`), zk.Parents)
		ok(err)
	}
	for i := 0; i < 100_000; {
		var ops []zk.Op
		for range 1000 {
			ops = append(ops, zk.OpCreate(fmt.Sprintf("/many/n-%06d", i), nil, 0))
			i++
		}
		_, err = s.Txn(ctx, ops...)
		ok(err)
	}
	mux := http.NewServeMux()
	mux.Handle("/any/zk/", &admin.Handler{Member: m, Auth: admin.Local(admin.Operate)})
	mux.Handle("/read/", &admin.Handler{Member: m, Auth: admin.Local(admin.Read)})
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	b := browse(t, server.URL+"/any/zk/")

	b.open("#/tree/config/mail")
	b.shows(".data pre", `"host": "<b>one</b>"`)
	b.shows(".row .name", "<img src=x onerror=alert(1)>")
	b.screenshot("tree")
	b.do(chromedp.Click("[data-edit]"), chromedp.SetValue("textarea", `{"host":"mine"}`))
	_, err = s.Set(ctx, "/config/mail", []byte(`{"host":"theirs"}`), zk.AnyVersion)
	ok(err)
	b.expects("412")
	b.do(chromedp.Click(".editor button.main"))
	b.shows("dialog pre", "theirs")
	b.confirm()
	b.shows(".data pre", "mine")
	b.expects("")
	if data, _, err := s.GetString(ctx, "/config/mail"); err != nil || data != `{"host":"mine"}` {
		t.Errorf("got %s, %v, want the host mine", data, err)
	}
	const exact = "{\"id\":9007199254740993,\r\n\"n\":1.0}\r\n" // which JavaScript and a textarea would alter
	_, err = s.Set(ctx, "/config/mail", []byte(exact), zk.AnyVersion)
	ok(err)
	b.shows(".data pre", "9007199254740993")
	b.do(chromedp.Click("[data-edit]"), chromedp.Click(".editor button.main"))
	b.shows(".data pre", "9007199254740993")
	if data, _, err := s.GetString(ctx, "/config/mail"); err != nil || data != exact {
		t.Errorf("got %q, %v, want %q", data, err, exact)
	}
	busy, calm := context.WithCancel(ctx)
	var writer sync.WaitGroup
	writer.Go(func() {
		for i := 0; busy.Err() == nil; i++ {
			s.Set(busy, "/config/mail", fmt.Append(nil, "busy ", i), zk.AnyVersion)
		}
	})
	b.shows(".data pre", "busy") // even while it keeps changing
	if *screens != "" {
		b.open("")
		// One refresh per second, under load.
		for eval[int](b, `Math.max(0, ...[...document.querySelectorAll("path")].map((e) => e.getAttribute("d").split("L").length))`) < 18 {
			b.do(chromedp.Sleep(time.Second))
		}
		b.screenshot("charts")
		b.open("#/tree/config/mail")
	}
	calm()
	writer.Wait()
	_, err = s.Set(ctx, "/config/mail", []byte(`later`), zk.AnyVersion)
	ok(err)
	b.shows(".data pre", "later") // without a manual refresh

	b.open("#/tree/many/n-050000") // 100,000 children, of which only some rows are rendered
	b.shows(".row.now", "n-050000")
	b.do(chromedp.KeyEvent(kb.ArrowDown))
	b.shows(".row.now", "n-050001")
	b.do(chromedp.KeyEvent(kb.End))
	b.shows(".row.now", "zookeeper")
	b.do(chromedp.KeyEvent(kb.ArrowUp))
	b.shows(".row.now", "x")
	if n := eval[int](b, `document.querySelectorAll(".row").length`); n > 100 {
		t.Errorf("%d rows are elements, want at most 100", n)
	}

	held, err := (&recipes.Lock{Session: m, Path: "/locks/report", Data: []byte("the holder")}).Acquire(ctx)
	ok(err)
	waiter, err := m.NewSession(ctx, zk.SessionConfig{Name: "who waits"})
	ok(err)
	granted := make(chan error, 1)
	go func() {
		_, err := (&recipes.Lock{Session: waiter, Path: "/locks/report", Data: []byte("the next")}).Acquire(ctx)
		granted <- err
	}()
	b.open("#/recipes")
	b.shows(".holders", "the holder")
	b.shows(".waiting", "the next")
	b.screenshot("lock")
	b.do(chromedp.Click(".recipe button.danger"), chromedp.Click("dialog button.danger"))
	ok(<-granted)
	<-held.Lost()
	b.shows(".holders", "the next")

	b.open("#/sessions")
	b.shows("tbody", "who waits")
	ok(waiter.Close())
	b.do(chromedp.Poll(`!document.querySelector("#page").innerText.includes("who waits")`, nil))

	b.open("#/members")
	b.shows("[data-backup]", "Back up")
	b.shows(".chip.leader", "leader")
	ok(c.Crash(leader))
	b.shows(".gone", zktest.Name(leader))
	b.screenshot("members")
	b.shows(".chip.leader", "leader")

	b.do(chromedp.EmulateViewport(390, 844))
	for _, hash := range []string{"", "#/tree/config/mail", "#/recipes", "#/queues", "#/schedules", "#/sessions", "#/members"} {
		b.open(hash)
		b.do(chromedp.WaitVisible("#page > *"))
		if wide := eval[int](b, `document.documentElement.scrollWidth`); wide > 390 {
			t.Errorf("%q is %d wide on a phone, want at most 390", hash, wide)
		}
	}

	b.base = server.URL + "/read/" // forbidden actions are not offered
	read := browse(t, b.base)
	read.open("#/tree/config/mail")
	read.shows(".data pre", "later")
	if n := eval[int](read, `document.querySelectorAll("[data-edit], .znode button.danger").length`); n != 0 {
		t.Errorf("%d buttons change something, want 0", n)
	}
	read.open("#/members")
	read.shows(".chip.leader", "leader")
	if n := eval[int](read, `document.querySelectorAll("[data-backup]").length`); n != 0 {
		t.Error("a reader is offered a backup")
	}
}

// controlQueue pauses and limits a queue, enqueues with all options, follows a
// job to its result, and cancels one that runs.
func controlQueue(b *browser, m *zk.Member) {
	const id = "<b>7</b> & co"
	q := recipes.NewQueue[string](m, "/shop/bills")
	working, stop := context.WithCancel(b.Context())
	var worker sync.WaitGroup
	defer worker.Wait()
	defer stop()
	worker.Go(func() {
		q.Work(working, 2, recipes.Retry[string]{After: time.Millisecond}, func(ctx context.Context, job *recipes.Message[string]) error {
			if job.Value == "hang" {
				<-ctx.Done()
			} else if job.Deliveries() == 1 {
				return errors.New("the bank is <i>closed</i>")
			}
			job.Result = []byte("paid <i>in full</i>")
			return ctx.Err()
		})
	})
	b.expects("404")
	b.open("/write/#/queues/mistyped")
	b.shows(".note", "No job or worker is at this path")
	b.click("[data-pause]")
	b.confirm()
	b.shows(".toast.bad", "Paused. But no job or worker is at this path")
	b.shows(".summary .chip", "paused")
	b.click("[data-pause]")
	b.shows(".toast", "Resumed.")

	b.open("/write/#/queues")
	b.click("a[href$='bills']") // it has only idle workers
	b.click("[data-pause]")
	b.confirm()
	b.shows(".summary .chip", "paused")
	b.click("[data-limit]")
	b.click("dialog [type=button]") // it is canceled
	b.do(chromedp.Poll(`!document.querySelector("dialog")`, nil))
	b.click("[data-limit]")
	b.do(chromedp.SetValue("[name=limit]", "3"), chromedp.SendKeys("[name=limit]", kb.Enter))
	b.shows(".summary .chip", "limit 3")

	b.click("[data-enqueue]")
	for name, value := range map[string]string{"job": `"pay"`, "id": id, "keep": "1h", "orderKey": "ada", "priority": "-5", "key": "k", "window": "1m", "delay": "1ms"} {
		b.do(chromedp.SetValue("dialog [name="+name+"]", value))
	}
	b.screenshot("enqueue-options")
	b.confirm()
	b.shows("tbody", "id "+id+", order key ada, priority -5")
	b.do(chromedp.SendKeys("input[type=search]", id+kb.Enter))
	b.shows(".found .chip", "waiting")
	b.screenshot("job")
	b.click("[data-pause]")
	b.shows(".found", "paid <i>in full</i>")
	b.shows(".found", "the bank is <i>closed</i>")

	if _, err := q.Enqueue(b.Context(), "hang", recipes.EnqueueOptions{ID: "stuck", Keep: time.Hour}); err != nil {
		b.Fatal(err)
	}
	b.shows("tbody", "id stuck") // until its next refresh, the table may show the first job as running
	b.click("tbody [data-cancel]")
	b.confirm()
	b.shows(".toast", "canceled")
	if job, err := q.Job(b.Context(), "stuck"); err != nil || job.Status != recipes.JobCanceled {
		b.Errorf("got %+v, %v, want a canceled job", job, err)
	}
	if st, err := q.Stats(b.Context()); err != nil || st.Limit != 3 || st.Paused {
		b.Errorf("got %+v, %v, want a limit of 3 and no pause", st, err)
	}
	b.do(chromedp.SendKeys("input[type=search]", "?"+kb.Enter))
	b.shows(".found", "No job or dead letter has this id")
}

// click clicks an element that a refresh may replace at any time.
func (b *browser) click(selector string) {
	b.Helper()
	b.until(`((e) => e && !e.disabled && (e.click(), true))(document.querySelector(%q))`, selector)
}

// operateSchedule pauses, runs and resumes a job that fails at each tick, and
// succeeds when it is run by hand.
func operateSchedule(b *browser, job *recipes.Cron) {
	b.open("/write/#/schedules")
	b.click("[data-pause]")
	b.confirm()
	b.shows("tbody .chip", "paused")
	b.click("[data-run]")
	b.confirm()
	b.shows("tbody .chip", "succeeded")
	b.shows("tbody", "manual")
	b.screenshot("schedules")
	if st, err := job.Status(b.Context()); err != nil || !st.Paused || !st.Manual {
		b.Errorf("got %+v, %v, want a manual pause", st, err)
	}
	b.click("[data-pause]")
	b.shows("tbody .chip", "failed")
}

// An operator pages through 1,000 locks, operates a scheduled job that fails,
// redrives dead letters, and controls a queue.
func TestConsoleOperatesRecipes(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	ok := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	m, err := zk.Open(ctx, zk.Config{Logger: slog.New(slog.DiscardHandler), SessionTimeout: 40 * time.Second})
	ok(err)
	t.Cleanup(func() { m.Close() })
	for i := range 1000 {
		_, err := (&recipes.Lock{Session: m, Path: fmt.Sprintf("/locks/%03d", i), Data: fmt.Append(nil, "worker ", i)}).Acquire(ctx)
		ok(err)
	}
	const markup = "<img src=x onerror=alert(1)>"
	mail, dead := recipes.NewQueue[string](m, "/shop/mail #1"), recipes.NewQueue[string](m, "/shop/mail-dead")
	for i := range 53 {
		ok(mail.Put(ctx, fmt.Sprintf("order %02d", i)))
	}
	ok(mail.Put(ctx, "stop"))
	some, stop := context.WithCancel(ctx)
	mail.Work(some, 1, recipes.Retry[string]{Times: 1, Failed: dead}, func(_ context.Context, job *recipes.Message[string]) error {
		if job.Value == "stop" {
			stop()
			return nil
		}
		return errors.New("smtp refuses " + markup)
	})
	stop()
	_, refused := mail.Enqueue(ctx, "reminder", recipes.EnqueueOptions{Delay: time.Hour})
	ok(refused)
	some, stop = context.WithCancel(ctx)
	report := recipes.NewCron(m, "/shop/report #2", recipes.Every(time.Second))
	var cron sync.WaitGroup
	cron.Go(func() {
		report.Run(some, func(_ context.Context, tick *recipes.Tick) error {
			if tick.Manual {
				return nil
			}
			return errors.New("no disk " + markup)
		})
	})
	defer cron.Wait()
	defer stop()
	mux := http.NewServeMux()
	mux.Handle("/write/", &admin.Handler{Member: m, Auth: admin.Local(admin.Write)})
	mux.Handle("/read/", &admin.Handler{Member: m, Auth: admin.Local(admin.Read)})
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	b := browse(t, server.URL)

	b.open("/write/#/recipes")
	b.shows(".summary", "1,000 locks")
	b.screenshot("locks")
	for page := 2; page <= 20; page++ {
		b.click("[data-turn=next]")
		b.shows(".pager", fmt.Sprint("Page ", page))
	}
	b.shows("tbody", "/locks/999")
	b.click("[data-turn=previous]")
	b.shows("tbody", "/locks/900")
	b.do(chromedp.SendKeys("input[type=search]", "worker 777"))
	b.shows(".summary", "1 lock or election")
	b.shows("tbody", "/locks/777")

	b.open("/read/#/")
	b.shows(".hero.bad li", "/shop/mail-dead has 53 dead letters")
	b.shows(".hero.bad li", "/shop/report #2 has failed")
	b.screenshot("overview-problems")
	b.click(".hero a[href^='#/schedules']")
	b.shows("tbody .error", "no disk "+markup)
	if n := eval[int](b, `document.querySelectorAll("#page button").length`); n != 0 {
		t.Errorf("a reader is offered %d buttons, want 0", n)
	}
	operateSchedule(b, report)

	b.open("/read/#/queues/shop/mail-dead")
	b.shows("tbody", "order 00")
	if n := eval[int](b, `document.querySelectorAll("#page button:not([hidden], [data-turn])").length`); n != 0 {
		t.Errorf("a reader is offered %d buttons, want 0", n)
	}

	b.expects("404") // an empty queue has no znodes
	b.open("/write/#/queues")
	b.shows("tbody .chip.bad", "53")
	b.shows("[data-key='/shop/mail #1'] [data-label='dead letters']", "–")
	b.screenshot("queues")
	b.click("a[href$='mail-dead']")
	b.shows("tbody .error", "smtp refuses "+markup)
	b.screenshot("dead-letters")
	b.click("[data-turn=next]")
	b.shows("tbody", "order 52")
	b.click("[data-redrive]")
	b.confirm()
	b.shows(".summary", "52 dead letters")
	if job, err := mail.Take(ctx); job != "order 50" || err != nil {
		t.Errorf("%q was redriven, %v; want %q", job, err, "order 50")
	}
	b.click("tbody button.danger")
	b.confirm()
	b.shows(".summary", "51 dead letters")
	b.do(chromedp.EmulateViewport(390, 844))
	b.screenshot("dead-letters-phone")
	if wide := eval[int](b, `document.querySelector("#page").scrollWidth`); wide > 390 {
		t.Errorf("the dead letters are %d wide on a phone, want at most 390", wide)
	}
	b.do(chromedp.EmulateViewport(1280, 800))
	b.click("[data-redrive-all]")
	b.confirm()
	b.shows(".summary", "0 jobs, 0 running, 0 dead letters")
	if n, err := mail.Len(ctx); n != 52 || err != nil {
		t.Errorf("%d jobs after the redrive, %v; want 52", n, err)
	}

	b.open("/write/#/queues")
	b.click("[data-enqueue]")
	b.do(chromedp.SetValue("[name=queue]", "/shop/new ?"), chromedp.SetValue("[name=job]", "no JSON"), chromedp.SetValue("[name=key]", "a&b"))
	b.click("dialog button.main")
	b.shows("dialog .note", "JSON")
	b.screenshot("enqueue")
	b.do(chromedp.SetValue("[name=job]", `{"id": 9007199254740993}`))
	b.confirm()
	b.shows("tbody .job", "9007199254740993")
	b.click("[data-enqueue]")
	b.do(chromedp.SetValue("[name=job]", "1"), chromedp.SetValue("[name=key]", "a&b"))
	b.click("dialog button.main")
	b.shows("dialog .note.bad", "Not enqueued")
	if n, err := recipes.NewQueue[int](m, "/shop/new ?").Len(ctx); n != 1 || err != nil {
		t.Errorf("%d jobs were enqueued, %v; want 1", n, err)
	}
	controlQueue(b, m)
}
