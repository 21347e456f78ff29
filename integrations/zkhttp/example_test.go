// SPDX-License-Identifier: Apache-2.0

package zkhttp_test

import (
	"context"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/integrations/zkhttp"
	"github.com/zk/zk/recipes"
)

func Example() {
	ctx := context.Background()
	m, err := zk.Open(ctx, zk.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer m.Close()
	services := recipes.NewRegistry[struct{}](m, "/services")

	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintln(w, "found", r.URL.Path)
	}))
	defer server.Close()
	if _, err := services.Offer(ctx, "search", server.Listener.Addr().String(), struct{}{}); err != nil {
		log.Fatal(err)
	}

	search := zkhttp.NewTransport(services, "search")
	defer search.Close()
	client := &http.Client{Transport: search}
	resp, err := client.Get("http://search/hello")
	if err != nil {
		log.Fatal(err)
	}
	defer resp.Body.Close()
	io.Copy(os.Stdout, resp.Body)

	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: "search"})
	proxy.Transport = search
	answer := httptest.NewRecorder()
	proxy.ServeHTTP(answer, httptest.NewRequest("GET", "/proxied", nil))
	fmt.Print(answer.Body)
	// Output:
	// found /hello
	// found /proxied
}

// offerUntilDone registers a running server, and stops it without failing a
// request.
func offerUntilDone(ctx context.Context, services *recipes.Registry[struct{}], server *http.Server, addr string) error {
	here, err := services.Offer(ctx, "search", addr, struct{}{})
	if err != nil {
		return err
	}
	<-ctx.Done()
	here.Close()
	time.Sleep(time.Second) // until all callers have heard of it
	return server.Shutdown(context.Background())
}
