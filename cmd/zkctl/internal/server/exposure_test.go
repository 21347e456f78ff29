// SPDX-License-Identifier: Apache-2.0

package server

import (
	"context"
	"io"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/certs"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testkit/rig"
	"github.com/zk/zk/transport"
	"github.com/zk/zk/wire"
)

func TestServerBeyondLoopbackNamesTheMissingFlags(t *testing.T) {
	const all = "0.0.0.0:1"
	ca := certs.Files{CA: "ca.pem"}
	for i, row := range []struct {
		f    *Config
		want string // the flags that the error offers
	}{
		{&Config{PeerAddr: ":1", ClientAddr: "localhost:2"}, ""},
		{&Config{PeerAddr: all, ClientAddr: all}, "--insecure --anonymous --in-memory"},
		{&Config{PeerAddr: all, ClientAddr: all, Insecure: true, Anonymous: true, InMemory: true}, ""},
		{&Config{ID: "a", peers: []zk.Peer{{ID: "a", Addr: all}}, Dir: "d"}, "--insecure"},
		{&Config{PeerAddr: all, ClientAddr: all, Dir: "d", TLS: ca}, "--insecure"},
		{&Config{PeerAddr: all, ClientAddr: all, Dir: "d", TLS: ca, PeerCA: "peers.pem"}, ""},
		{&Config{PeerAddr: all, SecretFile: "s"}, "--in-memory"},
		{&Config{ClientAddr: all, Dir: "d", JAASFile: "j"}, "--anonymous"},
		{&Config{ClientAddr: all, Dir: "d", SASL: wire.SASL{Required: true}}, ""},
		{&Config{ClientAddr: all, Dir: "d", TLS: ca, PlainToo: true}, "--anonymous"},
		{&Config{ClientAddr: all, secureAddr: all, Dir: "d", TLS: ca}, "--anonymous"},
		{&Config{MigrateAddr: all, Dir: "d"}, "--anonymous"},
		{&Config{ClientAddr: all, Anonymous: true}, "--in-memory"},
		{&Config{ClientAddr: all, DevCluster: 3}, "--anonymous"},
		{&Config{AdminAddr: ":1"}, ""},
		{&Config{AdminAddr: all}, "--admin-access read"},
		{&Config{AdminAddr: all, AdminAccess: "none"}, ""},
	} {
		err := row.f.checkExposure(t.Context())
		var got []string
		for _, flag := range []string{"--insecure", "--anonymous", "--admin-access read", "--in-memory"} {
			if exit.Code(err) == exit.Usage && strings.Contains(err.Error(), flag+" to accept") {
				got = append(got, flag)
			}
		}
		if strings.Join(got, " ") != row.want || (err == nil) != (row.want == "") {
			t.Errorf("row %d: got %v, want a usage error that offers %q", i, err, row.want)
		}
	}
}

func TestInsecureWithASecretJoinsMembersWithAndWithoutIt(t *testing.T) {
	secret, quiet := transport.NewSecret(), slog.New(slog.DiscardHandler)
	for _, theirs := range []zk.Secret{nil, secret} {
		inDirWith(t, "secret", string(secret))
		other := rig.Open(t, zk.Config{Addr: "127.0.0.1:0", Secret: theirs, Logger: quiet})
		f := &Config{ID: "b", Dir: "data", PeerAddr: "127.0.0.1:0", Join: []string{other.Addr()}, SecretFile: "secret", Insecure: true}
		_, err := check(f)
		testkit.Must(t, err)
		f.ClientAddr = "127.0.0.1:0"
		f.certs.Start(quiet)
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		list, err := f.openInstances(ctx, zk.Hooks{}, quiet)
		testkit.Must(t, err)
		if err := list[0].member.Ready(ctx); err != nil {
			t.Errorf("the other member has a secret: %v; got %v, want to join it", theirs != nil, err)
		}
		cancel()
		list[0].closePorts()
		testkit.Must(t, list[0].member.Close())
	}
}

func TestZooCfgKeepsItsClientsButNeedsASecret(t *testing.T) {
	const ports = "dataDir=data\nclientPort=0\nclientPortAddress=0.0.0.0\n"
	inDirWith(t, "alone.cfg", ports, "data/myid", "1",
		"two.cfg", ports+"quorumListenOnAllIPs=true\nserver.1=127.0.0.1:1:2\nserver.2=127.0.0.1:3:4\n")
	alone, two := &Config{ZooCfg: "alone.cfg"}, &Config{ZooCfg: "two.cfg"}
	for _, f := range []*Config{alone, two} {
		if _, err := check(f); err != nil {
			t.Fatal(err)
		}
	}
	if err := alone.checkExposure(t.Context()); err != nil {
		t.Errorf("a single server got %v, want it to serve clients without a login", err)
	}
	if err := two.Serve(t.Context(), io.Discard, io.Discard); err == nil || !strings.Contains(err.Error(), "--secret-file") {
		t.Errorf("a member got %v, want it to ask for a secret", err)
	}
	if files, _ := os.ReadDir("data"); len(files) != 1 {
		t.Errorf("the refused server has left %v, want only myid", files)
	}
}
