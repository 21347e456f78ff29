// SPDX-License-Identifier: Apache-2.0

package httpport_test

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"

	"github.com/zk/zk"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/transport"
	"github.com/zk/zk/transport/httpport"
	"github.com/zk/zk/wire"
)

// A member and its clients share the port of the service.
func Example() {
	ctx := context.Background()
	secret, clientSecret := transport.NewSecret(), transport.NewSecret()
	mux := http.NewServeMux()
	service := httptest.NewServer(mux)
	defer service.Close()
	addr := service.Listener.Addr().String()

	port := &httpport.Port{Secret: secret, ClientSecret: clientSecret}
	mux.Handle(httpport.DefaultPath, port)
	m, err := zk.Open(ctx, zk.Config{Addr: addr, Secret: port})
	if err != nil {
		log.Fatal(err)
	}
	defer m.Close()
	server := &wire.Server{Member: m}
	defer server.Close()
	go server.Serve(port.Clients())

	// In another process:
	dialer := httpport.Dialer{Secret: clientSecret}
	client, err := wire.Open(ctx, wire.ClientConfig{Servers: []string{addr}, Dial: dialer.Dial})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	held, err := recipes.NewLock(client, "/locks/report").Acquire(ctx)
	if err != nil {
		log.Fatal(err)
	}
	defer held.Close()
	fmt.Println("held:", held.Valid())
	// Output: held: true
}
