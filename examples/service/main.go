// SPDX-License-Identifier: Apache-2.0

// Command service is a small web service to copy from. Its instances need
// nothing beside them, and together they
//
//   - run a job on exactly one of them (job.go),
//   - follow settings that change while they run (settings.go),
//   - know each other (neighbours.go),
//   - share work that outlives the crash of its worker (work.go).
//
// Start three, each in a terminal of its own:
//
//	go run ./examples/service a
//	go run ./examples/service b
//	go run ./examples/service c
//
// Then ask any of them:
//
//	curl 127.0.0.1:8001                              # a greeting, and who is there
//	curl 127.0.0.1:8002/greeting -d 'Good evening'   # changes it for all
//	curl 127.0.0.1:8003/work -d cat.jpg              # queues a job
//
// Stop one with an interrupt, or kill it, and see what the others do.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
)

// where has the address of each instance's web server, and of its member.
var where = map[string]struct{ web, member string }{
	"a": {"127.0.0.1:8001", "127.0.0.1:7001"},
	"b": {"127.0.0.1:8002", "127.0.0.1:7002"},
	"c": {"127.0.0.1:8003", "127.0.0.1:7003"},
}

func main() {
	if len(os.Args) != 2 || where[os.Args[1]].web == "" {
		log.Fatal("say which instance this is: a, b or c")
	}
	id := os.Args[1]
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	cfg := zk.Config{ID: id, Dir: "data-" + id}
	for id, at := range where {
		cfg.Peers = append(cfg.Peers, zk.Peer{ID: id, Addr: at.member})
	}
	m, err := zk.Open(ctx, cfg)
	if err != nil {
		log.Fatal(err)
	}
	if err := serve(ctx, m, where[id].web); !recipes.Ended(ctx, err) {
		log.Print(err)
	}
	shutdownCtx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	m.Shutdown(shutdownCtx) // releases locks at once, so the others need not wait for a timeout
}

// serve does all that the service does, until ctx ends or a part of it fails.
func serve(ctx context.Context, m *zk.Member, addr string) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	live, err := stored(m).Live(ctx)
	if err != nil {
		return err
	}
	here, err := register(ctx, m, addr)
	if err != nil {
		return err
	}
	defer here.Close()
	web := &http.Server{Addr: addr, Handler: handler(m, live)}
	var all sync.WaitGroup
	defer all.Wait()
	for _, part := range []func() error{
		web.ListenAndServe,
		func() error { return onOne(ctx, m, report) },
		func() error { return work(ctx, m, resize) },
	} {
		all.Go(func() { fail(part()) })
	}
	log.Print("serving on http://", addr)
	<-ctx.Done()
	web.Close()
	return context.Cause(ctx)
}

func handler(m *zk.Member, live *recipes.Live[settings]) http.Handler {
	mux := http.NewServeMux()
	route := func(pattern string, fn func(ctx context.Context, body string) (string, error)) {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, 1<<16))
			text := ""
			if err == nil {
				text, err = fn(r.Context(), string(body))
			}
			if err != nil {
				http.Error(w, err.Error(), http.StatusServiceUnavailable)
				return
			}
			fmt.Fprintln(w, text)
		})
	}
	route("GET /{$}", func(ctx context.Context, _ string) (string, error) {
		others, err := neighbours(ctx, m)
		return live.Get().Greeting + " from " + m.ID() + "; there are " + strings.Join(others, ", "), err
	})
	route("POST /greeting", func(ctx context.Context, body string) (string, error) {
		_, err := stored(m).Update(ctx, func(s settings) (settings, error) {
			s.Greeting = body
			return s, nil
		})
		return "changed", err
	})
	route("POST /work", func(ctx context.Context, body string) (string, error) {
		return "queued", queue(m).Put(ctx, body)
	})
	return mux
}
