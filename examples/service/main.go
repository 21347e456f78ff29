// SPDX-License-Identifier: Apache-2.0

// Command service is a small web service that you can copy from. Its instances
// need no other server. Together they:
//
//   - run a scheduled job once per tick (report.go)
//   - share a job queue that has job IDs, ordering by key and dead letters
//     (mail.go)
//   - route each user's requests to the instance that owns the user's shard
//     (shards.go)
//   - follow validated settings that can change at run time (settings.go)
//   - serve metrics, a console and a REST API below /zk/ (web.go)
//
// Run a single instance:
//
//	go run ./examples/service -standalone -dir data-service
//
// Or start three, each in its own terminal:
//
//	go run ./examples/service -web 127.0.0.1:8001 -addr 127.0.0.1:7001 -dir data-1
//	go run ./examples/service -web 127.0.0.1:8002 -addr 127.0.0.1:7002 -dir data-2
//	go run ./examples/service -web 127.0.0.1:8003 -addr 127.0.0.1:7003 -dir data-3
//
// Each instance logs a link that opens its console, and that contains a random
// password. To choose the password and keep it out of the log, set ZK_ADMIN.
// You can send requests to any instance:
//
//	curl '127.0.0.1:8001/hello?user=ada'
//	curl -u root:PASSWORD 127.0.0.1:8001/zk/api/v1/shards/service/shards
//	curl -X PUT 127.0.0.1:8001/settings -d '{"Greeting": "Hi", "Shards": 64}'
//	curl -X POST '127.0.0.1:8001/mail?to=ada@example.com&key=welcome-ada'
//	curl 127.0.0.1:8001/mail/welcome-ada            # its status; DELETE cancels it
//	curl -X POST '127.0.0.1:8001/mail?to=nobody'    # becomes a dead letter
//	curl -X POST -u root:PASSWORD 127.0.0.1:8001/zk/api/v1/run/service/report
//	curl 127.0.0.1:8001/zk/metrics
//
// Interrupt or kill one instance to see how the others react.
//
// The Dockerfile builds an image of the service, and the manifests in the
// directory kubernetes deploy that image. The manifests configure the service
// through environment variables, which options.go reads.
package main

import (
	"cmp"
	"context"
	"errors"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// jobs holds the service's business logic, so that tests can replace it.
type jobs struct {
	schedule recipes.Schedule
	report   func(context.Context, *recipes.Tick) (text string, err error)
	send     func(context.Context, *recipes.Message[mail]) error
}

func main() {
	o, err := parseOptions()
	if err == nil {
		err = run(o, jobs{recipes.Every(time.Minute), makeReport, send}) // for a nightly run: recipes.Daily(2, 30)
	}
	if err != nil {
		log.Fatal(err)
	}
}

// run runs one instance, from its start to its graceful shutdown.
func run(o options, j jobs) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	m, err := zk.Open(ctx, o.config())
	if err != nil {
		return err
	}
	if err = serve(ctx, m, o, j); recipes.Ended(ctx, err) {
		err = nil
	}
	return errors.Join(cmp.Or(m.Err(), err), within(20*time.Second, m.Shutdown))
}

// serve runs all parts of the service until ctx is done, one of the parts
// fails, or the member stops by itself.
func serve(ctx context.Context, m *zk.Member, o options, j jobs) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	go func() { <-m.Done(); fail(m.Err()) }()
	listener, err := net.Listen("tcp", o.Web)
	if err != nil {
		return err
	}
	addr := reachable(listener.Addr(), m.Addr())
	// openShards blocks until there is a quorum, but the health checks must be
	// served even without a quorum. The shards are therefore opened lazily,
	// after the web server has started.
	users := sync.OnceValues(func() (shards, error) { return openShards(ctx, m, addr) })
	web := &http.Server{Handler: handler(m, o, users), ReadHeaderTimeout: 10 * time.Second}
	go func() { fail(web.Serve(listener)) }()
	log.Print("serving on http://", listener.Addr())
	if o.generated {
		log.Printf("console: http://root:%s@%s/zk/", o.Password, addr)
	}

	var parts sync.WaitGroup
	parts.Go(func() { fail(runReports(ctx, m, j)) })
	parts.Go(func() { fail(runMail(ctx, m, j)) })
	if s, err := users(); err != nil {
		fail(err)
	} else {
		parts.Go(func() { fail(s.run(ctx)) })
		parts.Go(func() { fail(s.followSettings(ctx)) })
	}
	parts.Wait()
	// The web server stops last, because other instances keep forwarding
	// requests to this instance until it has released its shards.
	return errors.Join(context.Cause(ctx), within(requestTimeout, web.Shutdown))
}

// reachable returns the address at which other instances can reach a server of
// this instance. If the server listens on all interfaces, its own address names
// no specific host, so the result takes its host from the zk member's address.
func reachable(server net.Addr, member string) string {
	bound := server.(*net.TCPAddr)
	host, _, err := net.SplitHostPort(member)
	if err != nil || !bound.IP.IsUnspecified() { // a standalone member has no address
		return bound.String()
	}
	return net.JoinHostPort(host, strconv.Itoa(bound.Port))
}

func within(d time.Duration, shutdown func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), d)
	defer cancel()
	return shutdown(ctx)
}
