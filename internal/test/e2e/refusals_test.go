// SPDX-License-Identifier: Apache-2.0

//go:build linux

package e2e

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	gozk "github.com/go-zookeeper/zk"

	"github.com/zk/zk"
	"github.com/zk/zk/wire"
)

// probeStep is a request, and the code that a client must report for it. The
// programs in refusals/ take three arguments for each, and print a line.
type probeStep struct {
	op, path string
	size     int
	want     zk.Code
}

// refusalSteps starts servers with small limits, and returns steps that meet each
// refusal. The last step of a session shows that it has lived through them.
func refusalSteps(t *testing.T) []probeStep {
	quiet := slog.New(slog.DiscardHandler)
	m := must(zk.Open(t.Context(), zk.Config{
		MaxDataBytes: 50_000, MaxValueSize: 100_000, MaxEphemerals: 1, EnforceQuota: true, Logger: quiet,
	}))(t)
	t.Cleanup(func() { m.Close() })
	s := must(m.Session(t.Context()))(t)
	must(s.Create(t.Context(), "/quota", nil, zk.Persistent))(t)
	must(s.Create(t.Context(), "/zookeeper/quota/quota/zookeeper_limits", []byte("byteHardLimit=5"), zk.Parents))(t)
	must(s.Create(t.Context(), "/zookeeper/quota/quota/zookeeper_stats", nil, zk.Persistent))(t)
	connect := func(s *wire.Server) probeStep {
		s.Member, s.Logger = m, quiet
		l := must(net.Listen("tcp", "127.0.0.1:0"))(t)
		go s.Serve(l)
		t.Cleanup(func() { s.Close() })
		if err := s.Ready(t.Context()); err != nil {
			t.Fatal(err)
		}
		return probeStep{"connect", l.Addr().String(), 0, 0}
	}
	const refused = zk.ErrBadArguments
	return []probeStep{
		connect(&wire.Server{Limits: wire.Limits{Watches: 1}}),
		{"ephemeral", "/alive", 0, 0},
		{"create", "/full", 60_000, refused}, {"set", "/", 60_000, refused}, {"multi-create", "/full", 60_000, refused},
		{"create", "/large", 200_000, refused}, {"multi-create", "/large", 200_000, refused},
		{"create", "/quota/a", 10, zk.ErrQuotaExceeded}, {"multi-create", "/quota/a", 10, zk.ErrQuotaExceeded},
		{"ephemeral", "/second", 0, refused}, {"multi-ephemeral", "/second", 0, refused},
		{"watch", "/", 0, 0}, {"watch", "/quota", 0, refused},
		{"set", "/alive", 1, 0},

		connect(&wire.Server{ErrorCodes: wire.OldCodes, LocalSessions: true}),
		{"create", "/quota/a", 10, refused}, {"multi-create", "/quota/a", 10, refused},
		{"ephemeral", "/local", 0, refused}, {"multi-ephemeral", "/local", 0, refused},
		{"reconfig", "/", 0, zk.ErrUnimplemented},
		{"create", "/local", 0, 0},

		connect(&wire.Server{
			ErrorCodes: wire.OldCodes, SASL: wire.SASL{Users: map[string]string{"a": "b"}, Required: true},
		}),
		{"create", "/stranger", 0, zk.ErrAuthFailed},

		connect(&wire.Server{ErrorCodes: wire.ExactCodes}),
		{"create", "/full", 60_000, zk.ErrQuotaExceeded},
	}
}

// Each client library reports each refusal as an error, and keeps its session
// (WP-29). Curator and zkCli.sh use Java's, and patroni uses kazoo.
func TestRefusalsReachEveryClient(t *testing.T) {
	if *against != "zk" {
		t.Skip("SKIPPED: the limits are zk's")
	}
	t.Parallel()
	for _, client := range []struct {
		name    string
		lacks   []string // operations that it does not have, and codes
		command func(t *testing.T) []string
	}{
		{"kazoo", []string{"-125"}, func(t *testing.T) []string {
			needFiles(t, debianPython, "/usr/lib/python3/dist-packages/kazoo")
			return []string{debianPython, "-B", "refusals/probe.py"}
		}},
		{"node", []string{"-125", "reconfig"}, func(t *testing.T) []string {
			needFiles(t, "node", filepath.Join(nodeModules(t), "node-zookeeper-client"))
			return []string{"env", "NODE_PATH=" + nodeModules(t), "node", "refusals/probe.js"}
		}},
		{"perl", []string{"multi-create", "multi-ephemeral", "reconfig"}, func(t *testing.T) []string {
			return []string{"perl", "-Mblib=" + perlModule(t), "refusals/probe.pl"}
		}},
		{"c", nil, func(t *testing.T) []string { return []string{compileC(t, "refusals/probe.c")} }},
		{"java", nil, func(t *testing.T) []string { return java(t, "Probe", javaClasses(t), "refusals/Probe.java") }},
	} {
		t.Run(client.name, func(t *testing.T) {
			t.Parallel()
			args := client.command(t)
			steps := slices.DeleteFunc(refusalSteps(t), func(s probeStep) bool {
				return slices.Contains(client.lacks, s.op) || slices.Contains(client.lacks, strconv.Itoa(int(s.want)))
			})
			runProbe(t, args, steps)
		})
	}
	t.Run("go-zookeeper", func(t *testing.T) {
		t.Parallel()
		probeGoClient(t, refusalSteps(t))
	})
}

func runProbe(t *testing.T, args []string, steps []probeStep) {
	for _, s := range steps {
		args = append(args, s.op, s.path, strconv.Itoa(s.size))
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*bound)
	defer cancel()
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Env, cmd.Stderr = append(os.Environ(), "LC_ALL=C.UTF-8"), &stderr
	out, err := cmd.Output()
	codes := strings.Fields(string(out))
	for i, s := range steps {
		if i == len(codes) {
			t.Fatalf("%+v has no result: %v\n%s", s, err, &stderr)
		}
		if codes[i] != strconv.Itoa(int(s.want)) {
			t.Errorf("%+v: got the code %s, want code %d", s, codes[i], s.want)
		}
	}
}

func probeGoClient(t *testing.T, steps []probeStep) {
	named := map[zk.Code]error{0: nil, zk.ErrBadArguments: gozk.ErrBadArguments, zk.ErrAuthFailed: gozk.ErrAuthFailed}
	var c *goClient
	for _, s := range steps {
		create := &gozk.CreateRequest{Path: s.path, Data: make([]byte, s.size), Acl: gozk.WorldACL(gozk.PermAll)}
		if strings.HasSuffix(s.op, "ephemeral") {
			create.Flags = gozk.FlagEphemeral
		}
		var err error
		switch s.op {
		case "connect":
			c = goConnect(t, &ensemble{members: []*server{{addr: s.path}}})
		case "create", "ephemeral":
			_, err = c.Create(s.path, create.Data, create.Flags, create.Acl)
		case "set":
			_, err = c.Set(s.path, create.Data, -1)
		case "watch":
			_, _, _, err = c.GetW(s.path)
		case "reconfig":
			_, err = c.IncrementalReconfig(nil, []string{"99"}, -1)
		default:
			_, err = c.Multi(&gozk.CheckVersionRequest{Path: "/", Version: -1}, create)
		}
		want, ok := named[s.want]
		if ok && !errors.Is(err, want) || !ok && fmt.Sprint(err) != fmt.Sprintf("unknown error: %d", s.want) {
			t.Errorf("%+v: got %v, want code %d", s, err, s.want)
		}
	}
}
