// SPDX-License-Identifier: Apache-2.0

package server

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"strings"

	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/wire"
)

func (f *Config) checkMigrateAddr() error {
	switch {
	case f.MigrateAddr == "":
		return nil
	case f.DevCluster > 0:
		return exit.Usagef("--dev-cluster does not use --migrate-addr")
	case f.FromDirs != nil:
		return exit.Usagef("--from-dir is for a stopped ZooKeeper, and --migrate-addr for one that runs: give one")
	}
	if err := CheckAddr(f.MigrateAddr); err != nil {
		return exit.Usagef("--migrate-addr: %w", err)
	}
	if strings.HasPrefix(f.MigrateAddr, ":") {
		f.MigrateAddr = "127.0.0.1" + f.MigrateAddr
	}
	return nil
}

// migrationPort is the temporary port on --migrate-addr, through which zkctl
// migrate fills the tree while the client port is not serving yet. It has the
// same TLS, SASL and limits as the client port. Nothing but its different
// address keeps ordinary clients from using it.
type migrationPort struct {
	instance *instance
	log      *slog.Logger
	listen   net.Listener
	server   *wire.Server
	admitted chan struct{} // closed when the port may serve
	stopped  chan struct{}
}

func (s *instance) openMigrationPort(addr string, log *slog.Logger) (*migrationPort, error) {
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("--migrate-addr: %w", err)
	}
	p := &migrationPort{instance: s, log: log, listen: l, admitted: make(chan struct{}), stopped: make(chan struct{})}
	p.server = s.newServer(p.admitted)
	go func() {
		defer close(p.stopped)
		if err := s.serve(p.server, l); !isClosed(err) {
			log.Error("--migrate-addr has stopped", "err", err)
		}
	}()
	return p, nil
}

// admit lets the migration port start serving. The member must advertise the
// regular client port as its client address, so admit publishes that address
// first. Without this step, the migration port would advertise its own address
// instead.
func (p *migrationPort) admit(ctx context.Context) error {
	if err := p.instance.announce(ctx); err != nil {
		return err
	}
	close(p.admitted)
	p.log.Warn(fmt.Sprintf("serving no client until this has verified its copy: "+
		"zkctl --server %s migrate --from OLD --follow", p.listen.Addr()))
	return nil
}

// close shuts the migration port down. It first lets pending requests finish,
// including the request with which zkctl migrate has declared the migration
// complete.
func (p *migrationPort) close() {
	ctx, cancel := context.WithTimeout(context.Background(), shutdownTimeout)
	defer cancel()
	p.server.Shutdown(ctx) // Shutdown closes the connections even if it fails
	<-p.stopped
}
