// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"io"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/internal/test/zookeeper"
)

// TestCommands runs every command, with good and bad arguments.
func TestCommands(t *testing.T) {
	t.Parallel()
	_, addr := serve(t, "--super-digest", "super:"+digestOf("super:secret"))
	testCommands(t, addr)
}

// TestCommandsAgainstZooKeeper does the same against Apache ZooKeeper.
func TestCommandsAgainstZooKeeper(t *testing.T) {
	t.Parallel()
	zookeeper.Require(t)
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	s, err := zookeeper.Start(ctx, zookeeper.Options{Properties: []string{"zookeeper.DigestAuthenticationProvider.superDigest=super:" + digestOf("super:secret")}})
	must(t, err)
	defer s.Stop()
	testCommands(t, s.Addr)
}

// testCommands checks standard output, standard error and exit codes.
func testCommands(t *testing.T, addr string) {
	useServers(t, addr)
	file := filepath.Join(t.TempDir(), "data")
	must(t, os.WriteFile(file, []byte("from a file"), 0o600))
	for _, step := range []struct {
		stdin string
		args  string // separated by spaces
		code  int
		out   string
	}{
		{"", "create /a hello", 0, "/a\n"},
		{"", "create /a", exit.NodeExists, ""},
		{"", "get /a", 0, "hello\n"},
		{"", "get -o raw /a", 0, "hello"},
		{"", "get /none", exit.NoNode, ""},
		{"", "create -s /a/b-", 0, "/a/b-0000000000\n"},
		{"", "create -p /deep/er/est x", 0, "/deep/er/est\n"},
		{"", "create /none/x", exit.NoNode, ""},
		{"", "create -c /box", 0, "/box\n"},
		{"", "create -t 1h /ttl", 0, "/ttl\n"},
		{"", "create -e -t 1h /bad", exit.Usage, ""},
		{"", "create bad", exit.Usage, ""},
		{"", "ls /", 0, "a\nbox\ndeep\nttl\nzookeeper\n"},
		{"", "ls -R /a", 0, "/a\n/a/b-0000000000\n"},
		{"", "ls -o json /a", 0, "[\"b-0000000000\"]\n"},
		{"", "ls /none", exit.NoNode, ""},
		{"", "set /a @" + file, 0, ""},
		{"", "get /a", 0, "from a file\n"},
		{"from stdin", "set /a -", 0, ""},
		{"", "get /a", 0, "from stdin\n"},
		{"", "set /a 0x00ff", 0, ""},
		{"", "get -o raw /a", 0, "\x00\xff"},
		{"", "set /a base64:aGk=", 0, ""},
		{"", "get /a", 0, "hi\n"},
		{"", "set /a text:0x", 0, ""},
		{"", "get /a", 0, "0x\n"},
		{"", "set /a 0xzz", exit.Usage, ""},
		{"", "set -v 5 /a x", 0, ""},
		{"", "set -v 5 /a x", exit.BadVersion, ""},
		{"", "set /none x", exit.NoNode, ""},
		{"", "delete /a", exit.NotEmpty, ""},
		{"", "delete -v 7 /box", exit.BadVersion, ""},
		{"", "delete /box", 0, ""},
		{"", "delete /box", exit.NoNode, ""},
		{"", "deleteall /deep", exit.Usage, ""},
		{"", "deleteall --dry-run /deep", 0, "/deep\n/deep/er\n/deep/er/est\n"},
		{"", "ls /deep", 0, "er\n"},
		{"", "deleteall --yes /deep", 0, ""},
		{"", "ls /deep", exit.NoNode, ""},
		{"", "deleteall --yes /deep", exit.NoNode, ""},
		{"", "stat /none", exit.NoNode, ""},
		{"", "create /secret x digest:ann:" + digestOf("ann:1") + ":cdrwa", 0, "/secret\n"},
		{"", "get /secret", exit.Auth, ""},
		{"", "get --auth digest:ann:1 /secret", 0, "x\n"},
		{"", "get --auth digest:super:secret /secret", 0, "x\n"},
		{"", "ls --auth nonsense:1 /", exit.Auth, ""},
		{"", "ls --auth nonsense /", exit.Usage, ""},
		{"", "create /bad x world:anyone:q", exit.Usage, ""},
		{"", "create /bad x nonsense", exit.Usage, ""},
		{"", "create /bad x digest:nonsense:r", exit.Usage, ""},
		{"", "ls --server " + addr + "/a /", 0, "b-0000000000\n"},
		{"", "nonsense", exit.Usage, ""},
		{"", "ls", exit.Usage, ""},
		{"", "ls --nonsense /", exit.Usage, ""},
		{"", "ls -o nonsense /", exit.Usage, ""},
		{"", "ls --server nonsense /", exit.Usage, ""},
		{"", "ls --timeout 0s /", exit.Usage, ""},
		{"", "ls --cert x /", exit.Usage, ""},
		{"", "ls --server 127.0.0.1:1 --timeout 200ms /", exit.Unreachable, ""},
		{"", "watch --kind nonsense /", exit.Usage, ""},

		{"", "serve foo", exit.Usage, ""},
		{"", "create -t 60000 /ms", 0, "/ms\n"},
		{"", "create -t soon /bad", exit.Usage, ""},
		{"", "set -b /ms aGk=", 0, ""},
		{"", "get -b /ms", 0, "aGk=\n"},
		{"", "get -x /ms", 0, "00000000  68 69                                             |hi|\n"},
		{"", "getAcl /a", 0, "world:anyone:cdrwa\n"},
		{"", "getAcl -o json /none", exit.NoNode, ""},
		{"", "create /own", 0, "/own\n"},
		{"", "create /own/er", 0, "/own/er\n"},
		{"", "setAcl -R /own digest:ann:" + digestOf("ann:1") + ":cdrwa,world:anyone:r", 0, ""},
		{"", "setAcl /own world:anyone:r", exit.Auth, ""},
		{"", "setAcl --auth digest:ann:1 -v 7 /own world:anyone:r", exit.BadVersion, ""},
		{"", "getAcl /own/er", 0, "digest:ann:x:cdrwa\nworld:anyone:r\n"},
		{"", "getAcl --auth digest:ann:1 /own/er", 0, "digest:ann:" + digestOf("ann:1") + ":cdrwa\nworld:anyone:r\n"},
		{"", "setAcl /a nonsense", exit.Usage, ""},
		{"", "whoami --auth digest:ann:1 -o json", 0, "[\"digest:ann\",\"ip:127.0.0.1\"]\n"},
		{"", "sync", 0, ""},
		{"", "getAllChildrenNumber /own", 0, "1\n"},
		{"", "getEphemerals", 0, ""},
		{"getEphemerals /m\ncreate -e /mine\ngetEphemerals /m\n", "", 0, "/mine\n/mine\n"},
		{"get -w /ms\nremovewatches /ms\nremovewatches /ms\n", "", 1, "hi\n"},
		{"", "setquota -n 5 /own --auth digest:ann:1", 0, ""},
		{"", "setquota -B 1000 /own --auth digest:ann:1", 0, ""},
		{"", "setquota -n 5 /own/er --auth digest:ann:1", exit.Usage, ""},
		{"", "setquota -n 5 /none", exit.NoNode, ""},
		{"", "setquota /own", exit.Usage, ""},
		{"", "setquota -n 5 /zookeeper", exit.Usage, ""},
		{"", "listquota /own", 0, "count = 2\nbytes = 0\ncountLimit = 5\nbytesLimit = -1\ncountHardLimit = -1\nbytesHardLimit = 1000\n"},
		{"", "delquota -n /own --auth digest:ann:1", 0, ""},
		{"", "listquota -o json /own", 0, "{\"path\":\"/own\",\"limits\":{\"byteHardLimit\":1000,\"bytes\":-1,\"count\":-1,\"countHardLimit\":-1},\"used\":{\"bytes\":0,\"count\":2}}\n"},
		{"", "delquota /own --auth digest:ann:1", 0, ""},
		{"", "ls /zookeeper/quota", 0, ""},
		{"", "listquota /own", exit.NoNode, ""},
		{"", "reconfig -add server.2=x:1:2 -members server.3=x:1:2", exit.Usage, ""},
		{"", "reconfig", exit.Usage, ""},
		{"", "members add nonsense", exit.Usage, ""},
		{"", "members remove nobody", exit.Usage, ""},
		{"", "deleteall --yes -b 1 /own --auth digest:ann:1", 0, ""},
	} {
		t.Run(step.args, func(t *testing.T) {
			r := zkctl(t, step.stdin, strings.Fields(step.args)...)
			r.want(t, step.code, step.out)
			if (r.err == "") != (step.code == 0) {
				t.Errorf("the standard error has %q, want text exactly if the command fails", r.err)
			}
		})
	}

	t.Run("hints", func(t *testing.T) {
		for args, hint := range map[string]string{"creat /x": "did you mean create?", "getacl /x": "did you mean getAcl", "nonsense": "see zkctl help", "create /none/x": "-p creates it"} {
			if r := zkctl(t, "", strings.Fields(args)...); !strings.Contains(r.err, hint) {
				t.Errorf("%s: it says %q, want %q", args, r.err, hint)
			}
		}
	})
	t.Run("stat", func(t *testing.T) {
		r := zkctl(t, "", "stat", "/a")
		for _, line := range [...]string{`cZxid = 0x[0-9a-f]+`, `ctime = 20\d\d-\d\d-\d\dT.*Z`, `mZxid = 0x[0-9a-f]+`, `dataVersion = 6`, `ephemeralOwner = 0x0`, `dataLength = 1`, `numChildren = 1`} {
			if !regexp.MustCompile("(?m)^" + line + "$").MatchString(r.out) {
				t.Errorf("no line %s in\n%s", line, r.out)
			}
		}
		if got := zkctl(t, "", "get", "--stat", "/a").out; got != "x\n"+r.out {
			t.Errorf("get --stat printed\n%s\nwant\nx\n%s", got, r.out)
		}
	})
	t.Run("json", func(t *testing.T) {
		var z jsonZnode
		must(t, json.Unmarshal([]byte(zkctl(t, "", "get", "-o", "json", "/a").out), &z))
		if z.Path != "/a" || *z.Data != "x" || z.Encoding != "" || z.Stat.Version != 6 || z.Stat.NumChildren != 1 {
			t.Errorf("got %+v %+v, want /a with the text x, version 6 and one child", z, z.Stat)
		}
		zkctl(t, "", "set", "/a", "0xff").want(t, 0, "")
		must(t, json.Unmarshal([]byte(zkctl(t, "", "get", "-o", "json", "/a").out), &z))
		if *z.Data != "/w==" || z.Encoding != "base64" {
			t.Errorf("got %+v, want /w== in base64", z)
		}
		var s struct{ Stat jsonStat }
		must(t, json.Unmarshal([]byte(zkctl(t, "", "stat", "-o", "json", "/a").out), &s))
		if s.Stat.Version != 7 || !strings.HasPrefix(s.Stat.Czxid, "0x") {
			t.Errorf("got %+v, want version 7 and a czxid in hex", s)
		}
	})
}

func TestEphemeralLastsWhileCommandRuns(t *testing.T) {
	t.Parallel()
	_, addr := serve(t)
	useServers(t, addr)
	p := start(t, "create", "-e", "/mine")
	if l := p.line(); l != "/mine" {
		t.Errorf("printed %q, want /mine", l)
	}
	zkctl(t, "", "ls", "/").want(t, 0, "mine\nzookeeper\n")
	if code := p.end(os.Interrupt); code != 0 {
		t.Errorf("code %d, want 0", code)
	}
	zkctl(t, "", "ls", "/").want(t, 0, "zookeeper\n") // closed, not expired
	if e := p.Stderr(); e != "" {
		t.Errorf("it says %q, want nothing", e)
	}
	p = start(t, "create", "-e", "--timeout", "1h", "/mine")
	p.awaitStderr("the session's timeout is 40s, not 1h0m0s")
	p.end(os.Interrupt)
}

// The commands work with a server that, like ZooKeeper 3.4, closes the
// connection on a newer request (WP-83).
func TestCommandsWorkWithOldServers(t *testing.T) {
	t.Parallel()
	_, addr := serve(t)
	useServers(t, oldServer(t, addr))
	zkctl(t, "", "--timeout", "1s", "create", "/a").want(t, exit.Unreachable, "")
	for _, step := range []struct {
		stdin string
		args  string // separated by spaces
		code  int
		out   string
	}{
		{"", "create /a hello", 0, "/a\n"},
		{"", "create -p /a/b/c", 0, "/a/b/c\n"},
		{"", "create -s -o json /a/s-", 0, "{\"path\":\"/a/s-0000000001\"}\n"},
		{"", "create -c /box", exit.Usage, ""},
		{"", "create -t 1h /ttl", exit.Usage, ""},
		{"", "ls /a", 0, "b\ns-0000000001\n"},
		{"", "ls -R /a", 0, "/a\n/a/b\n/a/b/c\n/a/s-0000000001\n"},
		{"", "ls -R /none", exit.NoNode, ""},
		{"", "get /a", 0, "hello\n"},
		{"", "set -v 0 /a more", 0, ""},
		{"", "setquota -n 10 /a", 0, ""},
		{"", "listquota /a", 0, "count = 4\nbytes = 4\ncountLimit = 10\nbytesLimit = -1\n" +
			"countHardLimit = -1\nbytesHardLimit = -1\n"},
		{"", "watch /a", exit.Usage, ""},
		{"create -e /mine x\nls /\ndelete /mine\n", "", 0, "/mine\na\nmine\nzookeeper\n"},
		{"", "deleteall --yes /a/b", 0, ""},
		{"", "ls /a", 0, "s-0000000001\n"},
	} {
		r := zkctl(t, step.stdin, append([]string{"--legacy"}, strings.Fields(step.args)...)...)
		r.want(t, step.code, step.out)
		if (r.err == "") != (step.code == 0) {
			t.Errorf("%s: the standard error has %q, want text exactly if the command fails", step.args, r.err)
		}
	}
	if got, want := zkctl(t, "", "--legacy", "ls", "--stat", "/a").out, "s-0000000001\n"+zkctl(t, "", "stat", "/a").out; got != want || !strings.Contains(got, "dataVersion = 1\n") {
		t.Errorf("ls --stat printed\n%s\nwant, with dataVersion = 1,\n%s", got, want)
	}
}

// oldServer proxies the requests of ZooKeeper 3.4 to addr, and closes the
// connection on any other.
func oldServer(t *testing.T, addr string) string {
	t.Helper()
	return filterFrames(t, addr, func(frame []byte, first bool) bool {
		op := int32(binary.BigEndian.Uint32(frame[8:]))
		return first || op <= 14 || op == 100 || op == 101 // up to multi, auth and setWatches
	})
}

// olderMember makes addr look like a server without wire.Open. It corrupts the
// password that requests such a session, so the session is unknown.
func olderMember(t *testing.T, addr string) string {
	t.Helper()
	return filterFrames(t, addr, func(frame []byte, first bool) bool {
		if i := bytes.Index(frame, []byte("zk remote session")); first && i >= 0 {
			frame[i]++
		}
		return true
	})
}

// filterFrames proxies to addr the frames that pass accepts, and closes the
// connection on any other. It knows only ZooKeeper's frames: it would read one of a
// remote session as a gigabyte, so pass must not let such a session open.
func filterFrames(t *testing.T, addr string, pass func(frame []byte, first bool) bool) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	var work sync.WaitGroup
	t.Cleanup(func() {
		l.Close()
		work.Wait()
	})
	work.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			s, err := net.Dial("tcp", addr)
			if err != nil {
				c.Close()
				continue
			}
			work.Go(func() {
				defer c.Close()
				io.Copy(c, s)
			})
			work.Go(func() {
				defer s.Close()
				for first := true; ; first = false {
					b := make([]byte, 4)
					if _, err := io.ReadFull(c, b); err != nil {
						return
					}
					b = append(b, make([]byte, binary.BigEndian.Uint32(b))...)
					if _, err := io.ReadFull(c, b[4:]); err != nil {
						return
					}
					if !pass(b, first) {
						return
					}
					if _, err := s.Write(b); err != nil {
						return
					}
				}
			})
		}
	})
	return l.Addr().String()
}
