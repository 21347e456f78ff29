// SPDX-License-Identifier: Apache-2.0

package httpport_test

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"

	"github.com/zk/zk"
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
	c, err := wire.Dial(ctx, wire.ClientConfig{Servers: []string{addr}, Dial: httpport.Dialer{Secret: clientSecret}.Dial})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	z, err := c.Create(ctx, "/hello", nil, zk.Persistent)
	fmt.Println(z.Path, err)
	// Output: /hello <nil>
}
