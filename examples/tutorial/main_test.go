// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"time"

	"github.com/zk/zk/zktest"
)

func TestMailIsSentAfterACrash(t *testing.T) {
	zktest.Run(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		ctx, stop := context.WithCancel(ctx)
		var instances sync.WaitGroup
		defer instances.Wait() // before Run closes the members
		defer stop()
		sent := make(chan mail, 10)
		send := func(_ context.Context, m mail) error {
			sent <- m
			return nil
		}
		for i := range 3 {
			m := c.Member(i)
			instances.Go(func() { work(ctx, m, send) })
		}
		request := func(method, path string) {
			w := httptest.NewRecorder()
			handler(c.Member(1)).ServeHTTP(w, httptest.NewRequest(method, path, nil))
			if w.Code != http.StatusOK {
				t.Fatalf("%s %s: got %d %s, want 200", method, path, w.Code, w.Body)
			}
		}
		expect := func(want mail) {
			select {
			case got := <-sent:
				if got != want {
					t.Fatalf("got %v, want %v", got, want)
				}
			case <-time.After(5 * time.Minute):
				t.Fatalf("got no mail, want %v", want)
			}
		}

		request("PUT", "/greeting/Hi")
		if err := c.Crash(0); err != nil {
			t.Fatal(err)
		}
		time.Sleep(20 * time.Second) // simulated: its session expires
		request("GET", "/zk/readyz")
		request("POST", "/welcome/ada")
		request("POST", "/welcome/ada") // a duplicate
		expect(mail{To: "ada", Text: "Hi, welcome"})
		if err := c.Advance(ctx, 24*time.Hour); err != nil {
			t.Fatal(err)
		}
		expect(mail{To: "ops", Text: "Hi, all is well"})
	})
}
