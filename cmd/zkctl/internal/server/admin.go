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

// adminAccess is what callers from this host may do, by the value of
// --admin-access.
var adminAccess = map[string]admin.Access{"read": admin.Read, "write": admin.Write, "operate": admin.Operate}

// console serves a member's console, REST, metrics and health over HTTP.
type console struct {
	http   *http.Server
	listen net.Listener
	ended  chan error
}

// openConsole listens for callers of HTTP: on loopback, if the address has no
// host.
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

// close does not shut down gracefully, because a request that watches for
// changes never ends.
func (c *console) close() {
	c.http.Close()
	<-c.ended
}
