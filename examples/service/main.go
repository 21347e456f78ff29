// SPDX-License-Identifier: Apache-2.0

// Command service is a small web service to copy from. Its instances need no
// other server, and together they
//
//   - run a scheduled job once per tick (report.go),
//   - share a job queue with ids, order by key and dead letters (mail.go),
//   - route each user's requests to the owner of its shard (shards.go),
//   - follow validated settings that change while they run (settings.go),
//   - serve metrics, a console and a REST API below /zk/ (web.go).
//
// Run it alone:
//
//	go run ./examples/service -standalone -dir data-alone
//
// Or start three, each in a terminal of its own:
//
//	go run ./examples/service -web 127.0.0.1:8001 -addr 127.0.0.1:7001 -dir data-1
//	go run ./examples/service -web 127.0.0.1:8002 -addr 127.0.0.1:7002 -dir data-2
//	go run ./examples/service -web 127.0.0.1:8003 -addr 127.0.0.1:7003 -dir data-3
//
// Then ask any of them, or open http://127.0.0.1:8001/zk/ in a browser:
//
//	curl '127.0.0.1:8001/hello?user=ada'
//	curl -X PUT 127.0.0.1:8001/settings -d '{"Greeting": "Hi", "Shards": 64}'
//	curl -X POST '127.0.0.1:8001/mail?to=ada@example.com&key=welcome-ada'
//	curl 127.0.0.1:8001/mail/welcome-ada            # its status; DELETE cancels it
//	curl -X POST '127.0.0.1:8001/mail?to=nobody'    # becomes a dead letter
//	curl -X POST 127.0.0.1:8001/zk/api/v1/run/service/report
//	curl 127.0.0.1:8001/zk/metrics
//
// Stop one with an interrupt, or kill it, and see what the others do.
package main

import (
	"context"
	"errors"
	"flag"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/discover"
	"github.com/zk/zk/recipes"
)

// options say where an instance runs.
type options struct {
	Web, Addr, Dir, Discover string
	Standalone               bool
}

// jobs is the service's own work, which a test replaces.
type jobs struct {
	schedule recipes.Schedule
	report   func(context.Context, *recipes.Tick) (text string, err error)
	send     func(context.Context, *recipes.Message[mail]) error
}

func main() {
	var o options
	flag.StringVar(&o.Web, "web", "127.0.0.1:8001", "address of the web server, which the other instances must reach")
	flag.StringVar(&o.Addr, "addr", "127.0.0.1:7001", "address of the zk member")
	flag.StringVar(&o.Dir, "dir", "data-1", "directory for the member's state")
	flag.StringVar(&o.Discover, "discover", "127.0.0.1:7001 127.0.0.1:7002 127.0.0.1:7003", "addresses of all members")
	flag.BoolVar(&o.Standalone, "standalone", false, "run alone")
	flag.Parse()
	if err := run(o, jobs{recipes.Every(time.Minute), makeReport, send}); err != nil { // nightly: recipes.Daily(2, 30)
		log.Fatal(err)
	}
}

// run is an instance, from its start to its graceful shutdown.
func run(o options, j jobs) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	// Members on several hosts also need a Secret.
	m, err := zk.Open(ctx, zk.Config{
		Dir: o.Dir, Addr: o.Addr, Discover: discover.Names(o.Discover), Standalone: o.Standalone,
	})
	if err != nil {
		return err
	}
	if err = serve(ctx, m, o.Web, j); recipes.Ended(ctx, err) {
		err = nil
	}
	return errors.Join(err, within(10*time.Second, m.Shutdown))
}

// serve does all that the service does, until ctx ends or a part of it fails.
func serve(ctx context.Context, m *zk.Member, addr string, j jobs) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	live, err := storedSettings(m).Live(ctx)
	if err != nil {
		return err
	}
	listener, err := net.Listen("tcp", addr)
	if err != nil {
		return err
	}
	users := newShards(m, listener.Addr().String(), live)
	web := &http.Server{Handler: handler(m, users), ReadHeaderTimeout: 10 * time.Second}
	go func() { fail(web.Serve(listener)) }()
	log.Print("serving on http://", listener.Addr())

	var parts sync.WaitGroup
	parts.Go(func() { fail(runReports(ctx, m, j)) })
	parts.Go(func() { fail(runMail(ctx, m, j)) })
	parts.Go(func() { fail(users.run(ctx)) })
	parts.Go(func() { fail(users.followSettings(ctx)) })
	parts.Wait()
	// The web server stops last, because the others send it requests until its
	// shards are released.
	return errors.Join(context.Cause(ctx), within(requestTimeout, web.Shutdown))
}

func within(d time.Duration, shutdown func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), d)
	defer cancel()
	return shutdown(ctx)
}
