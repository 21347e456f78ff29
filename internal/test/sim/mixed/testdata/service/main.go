// SPDX-License-Identifier: Apache-2.0

// Command service is compiled with each release. Its argument is JSON, so that
// a release ignores the fields of zk.Config that it lacks.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/discover"
	"github.com/zk/zk/transport"
)

func main() {
	var args struct {
		Config            zk.Config
		Secret, Web, List string
	}
	check(json.Unmarshal([]byte(os.Args[1]), &args))
	cfg := args.Config
	if args.Secret != "" {
		cfg.Secret = transport.Secret(args.Secret)
	}
	cfg.Discover = discover.Func(func(context.Context) ([]string, error) {
		list, err := os.ReadFile(args.List)
		return strings.Fields(string(list)), err
	})
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	m, err := zk.Open(ctx, cfg)
	check(err)

	handle := func(pattern string, do func(*http.Request, *zk.Session) (any, error)) {
		http.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			var answer any
			s, err := m.Session(r.Context())
			if err == nil {
				answer, err = do(r, s)
			}
			if err != nil {
				http.Error(w, err.Error(), http.StatusServiceUnavailable)
				return
			}
			fmt.Fprint(w, answer)
		})
	}
	handle("/ready", func(r *http.Request, _ *zk.Session) (any, error) { return "", m.Ready(r.Context()) })
	handle("/put/{name}", func(r *http.Request, s *zk.Session) (any, error) {
		return s.Create(r.Context(), "/"+r.PathValue("name"), nil, zk.Persistent)
	})
	handle("/names", func(r *http.Request, s *zk.Session) (any, error) {
		if err := s.Sync(r.Context()); err != nil {
			return nil, err
		}
		names, _, err := s.Children(r.Context(), "/")
		return strings.Join(names, " "), err
	})
	go func() { check(http.ListenAndServe(args.Web, nil)) }()

	<-ctx.Done()
	grace, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	check(m.Shutdown(grace))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
