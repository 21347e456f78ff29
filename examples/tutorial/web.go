// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/admin"
	"github.com/zk/zk/recipes"
)

func handler(m *zk.Member) http.Handler {
	mux := http.NewServeMux()
	// admin.Local trusts requests from this machine. If a proxy on this machine
	// forwards outside requests, use admin.Password instead.
	mux.Handle("/zk/", &admin.Handler{Member: m, Auth: admin.Local(admin.Write)})
	mux.Handle("POST /welcome/{value}", action(func(ctx context.Context, user string) error {
		once := recipes.EnqueueOptions{Key: "welcome " + user}
		_, err := mails(m).Enqueue(ctx, mail{To: user, Text: "welcome"}, once)
		return err
	}))
	mux.Handle("PUT /greeting/{value...}", action(func(ctx context.Context, greeting string) error {
		_, err := storedSettings(m).Update(ctx, func(s settings) (settings, error) {
			s.Greeting = greeting
			return s, nil
		})
		return err
	}))
	return mux
}

// action is an HTTP handler that receives the {value} part of the request's path.
type action func(ctx context.Context, value string) error

func (do action) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	// Set a timeout, because without a quorum a write blocks until its context
	// is done.
	ctx, cancel := context.WithTimeout(r.Context(), 5*time.Second)
	defer cancel()
	err := do(ctx, r.PathValue("value"))
	switch {
	case errors.Is(err, zk.ErrBadArguments):
		http.Error(w, err.Error(), http.StatusBadRequest)
	case err != nil:
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	}
}
