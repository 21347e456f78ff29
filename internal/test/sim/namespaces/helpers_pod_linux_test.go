// SPDX-License-Identifier: Apache-2.0

package namespaces

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/zk/zk"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/recipes"
	"github.com/zk/zk/transport"
	"github.com/zk/zk/wire"
)

func TestMain(m *testing.M) {
	testproc.RunRole()
	goleak.VerifyTestMain(m)
}

var (
	must          = testkit.Must
	memberCommand = testproc.Role("member", runMember)
	clientCommand = testproc.Role("client", runClient)
)

type settings struct {
	ID, Domain string
	IDs        []string // of all members, whose host names are ID.Domain
	Dir, Zone  string
	Secret     transport.Secret
}

// useZone gives the process a DNS with a file for each name in the directory zone.
// It does not answer while that is missing.
func useZone(zone string) error {
	const ipv4 = 1
	server, _, err := testproc.ServeNames(func(name string, kind uint16) ([][]byte, bool) {
		text, _ := os.ReadFile(filepath.Join(zone, name))
		ip, err := netip.ParseAddr(string(text))
		if err != nil || kind != ipv4 {
			return nil, err == nil
		}
		return [][]byte{ip.AsSlice()}, true
	})
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
		if _, err := os.Stat(zone); err != nil {
			<-ctx.Done()
			return nil, ctx.Err()
		}
		return net.Dial("udp", server)
	}}
	return err
}

// runMember holds a lock, keeps writing, and obeys commands.
func runMember(s settings) error {
	if err := useZone(s.Zone); err != nil {
		return err
	}
	ctx := context.Background()
	cfg := zk.Config{ID: s.ID, Dir: s.Dir, Addr: "0.0.0.0:7000", Logger: slog.New(slog.NewTextHandler(os.Stderr, nil))}
	if s.Secret != "" {
		cfg.Secret = s.Secret
	}
	cfg.Insecure, cfg.InMemory = s.Secret == "", s.Dir == ""
	for _, id := range s.IDs {
		cfg.Peers = append(cfg.Peers, zk.Peer{ID: id, Addr: id + "." + s.Domain + ":7000", Voter: true})
	}
	m, err := zk.Open(ctx, cfg)
	if err != nil {
		return err
	}
	port, err := net.Listen("tcp", ":2181")
	if err != nil {
		return err
	}
	go (&wire.Server{Member: m, Anonymous: true}).Serve(port)
	held, err := recipes.NewLock(m, "/locks/"+s.Domain+"/"+s.ID).Acquire(ctx)
	if err != nil {
		return err
	}
	session, err := m.Session(ctx)
	if err != nil {
		return err
	}
	go func() {
		for range time.Tick(20 * time.Millisecond) {
			session.Set(ctx, "/locks", nil, zk.AnyVersion)
		}
	}()
	return obey(func(command string, size int) (any, error) {
		switch command {
		case "write":
			_, err := session.Set(ctx, "/locks", make([]byte, size), zk.AnyVersion)
			return "ok", err
		case "holds":
			return held.Valid(), nil
		case "role":
			role := m.RoleInfo()
			return fmt.Sprint(role.Leader, " ", role.Term), nil
		case "domains":
			names, _, err := session.Children(ctx, "/locks")
			return strings.Join(names, " "), err
		}
		return "ok", m.Shutdown(ctx)
	})
}

// runClient has a session of each kind of Go client, and writes through both at once.
func runClient(server string) error {
	ctx, cfg := context.Background(), wire.ClientConfig{Servers: []string{server}, Timeout: 30 * time.Second}
	dialled, err := wire.Dial(ctx, cfg)
	if err != nil {
		return err
	}
	remote, err := wire.Open(ctx, cfg)
	if err != nil {
		return err
	}
	opened, err := remote.Session(ctx)
	if err != nil {
		return err
	}
	return obey(func(_ string, size int) (any, error) {
		other := make(chan error)
		go func() {
			_, err := dialled.Set(ctx, "/locks", make([]byte, size), zk.AnyVersion)
			other <- err
		}()
		_, err := opened.Set(ctx, "/locks", make([]byte, size), zk.AnyVersion)
		return "ok", cmp.Or(<-other, err)
	})
}

// obey answers each line of the input, a command and perhaps a size, with one line.
func obey(do func(command string, size int) (any, error)) error {
	in := bufio.NewScanner(os.Stdin)
	for in.Scan() {
		command, arg, _ := strings.Cut(in.Text(), " ")
		size, _ := strconv.Atoi(arg)
		answer, err := do(command, size)
		if err != nil {
			answer = err
		}
		fmt.Println(answer)
	}
	return in.Err()
}
