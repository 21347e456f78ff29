// SPDX-License-Identifier: Apache-2.0

package server

import (
	"log/slog"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/zk/zk/admin"
)

// adminAccess maps each value of --admin-access to the access level that HTTP
// callers on the same machine get.
var adminAccess = map[string]admin.Access{"read": admin.Read, "write": admin.Write, "operate": admin.Operate}

// console serves a member's console, REST, metrics and health over HTTP.
type console struct {
	http   *http.Server
	listen net.Listener
	ended  chan error
}

// openConsole starts the HTTP server on --admin-addr. If that address has no
// host, the server listens on the loopback interface only.
func (f *Config) openConsole(s *instance, log *slog.Logger) (*console, error) {
	addr := f.AdminAddr
	if strings.HasPrefix(addr, ":") {
		addr = "127.0.0.1" + addr
	}
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, err
	}
	c := &console{listen: l, ended: make(chan error, 1), http: &http.Server{
		Handler: f.hold.guard(&admin.Handler{
			Member: s.member, ZooKeeper: s.server, Auth: admin.Local(adminAccess[f.AdminAccess]),
		}),
		ReadHeaderTimeout: 10 * time.Second,
		ErrorLog:          slog.NewLogLogger(log.Handler(), slog.LevelWarn),
	}}
	go func() { c.ended <- c.http.Serve(l) }()
	return c, nil
}

// close stops the HTTP server and drops its connections. It does not attempt a
// graceful shutdown, because a request that watches for changes would never
// finish.
func (c *console) close() {
	c.http.Close()
	<-c.ended
}
