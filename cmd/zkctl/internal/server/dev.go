// SPDX-License-Identifier: Apache-2.0

package server

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"strconv"

	"github.com/zk/zk"
	"github.com/zk/zk/transport"
)

// openDevCluster implements --dev-cluster by opening all members of an ensemble
// in this process. The members are named m1, m2 and so on. Each has its own
// subdirectory of --dir, and their client ports count up from the port of
// --client-addr.
func (f *Config) openDevCluster(ctx context.Context, log *slog.Logger) (list []*instance, err error) {
	host, text, _ := net.SplitHostPort(f.ClientAddr)
	port, _ := strconv.Atoi(text)
	var transports []*transport.Transport
	defer func() {
		for _, t := range transports[len(list):] { // members close their own transports
			t.Close()
		}
	}()
	var peers []zk.Peer
	for i := range f.DevCluster {
		t, err := transport.TCP("127.0.0.1:0")
		if err != nil {
			return list, err
		}
		transports = append(transports, t)
		peers = append(peers,
			zk.Peer{ID: fmt.Sprintf("m%d", i+1), Addr: t.Addr(), Voter: f.Voters == 0 || i < f.Voters})
	}
	for i, p := range peers {
		cfg := zk.Config{ID: p.ID, Peers: peers, Transport: transports[i], Logger: log}
		if f.Dir != "" {
			cfg.Dir = filepath.Join(f.Dir, p.ID)
		}
		addr := f.ClientAddr
		if port != 0 {
			addr = net.JoinHostPort(host, strconv.Itoa(port+i))
		}
		s, err := f.open(ctx, cfg, addr)
		if err != nil {
			return list, err
		}
		list = append(list, s)
	}
	return list, nil
}
