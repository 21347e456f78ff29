// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testproc"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/zk/zk/internal/test/zookeeper"
)

var allProcedures = flag.Bool("procedures", false, "run every operator's procedure, with zkctl and with ZooKeeper")

// procedures are what operators do with server.N. Servers are named by digits. In
// a list, an o after a digit makes that server an observer.
var procedures = []struct {
	name       string
	reconfig   bool
	always     bool // the long form runs it with zkctl; the others need -procedures
	withApache bool // and with ZooKeeper
	play       func(o *operator)
}{
	{name: "replace", always: true, play: func(o *operator) {
		o.begin("123")
		o.stop("3")
		o.launch("4", "124")
		o.roll("12", "124")
		o.awaitVoters("124")
		o.stop("2")
	}},
	{name: "add", play: func(o *operator) {
		o.begin("123")
		o.launch("45", "12345")
		o.roll("123", "12345")
		o.awaitVoters("12345")
		o.stop("12")
	}},
	{name: "shrink", play: func(o *operator) {
		o.begin("12345")
		o.roll("123", "123")
		o.awaitVoters("123")
		o.stop("345")
	}},
	{name: "shrink without a quorum", play: func(o *operator) {
		o.begin("123")
		o.stop("123")
		o.launch("1", "1")
		if o.refused("1", "zkctl recover-quorum") {
			zkctl(o.t, "", "recover-quorum", "--lost", "2,3", "--max-timeout", "1s", "http://"+o.servers['1'].admin).
				succeeds(o.t)
		}
	}},
	{name: "grow from standalone", always: true, withApache: true, play: func(o *operator) {
		o.launch("1", "")
		o.write()
		o.stop("1")
		o.launch("12", "123")
		o.write()
	}},
	{name: "grow while the standalone server runs", always: true, play: func(o *operator) {
		o.launch("1", "")
		o.write()
		o.launch("23", "123")
		if o.refused("23", "waiting for server.1, which runs standalone") {
			o.roll("1", "123")
			o.awaitVoters("123")
			o.stop("1")
			return
		}
		o.awaitServing("23")
		o.roll("1", "123")
		o.written = nil // ZooKeeper has dropped what the standalone server had
		zkctl(o.t, "", "--server", o.servers['1'].client, "get", "/n0").want(o.t, exit.NoNode, "")
	}},
	{name: "grow while the standalone server is down", always: true, play: func(o *operator) {
		o.launch("1", "")
		o.write()
		o.stop("1")
		o.launch("23", "123")
		o.awaitServing("23")
		zkctl(o.t, "", "--server", o.servers['2'].client, "get", "/n0").want(o.t, exit.NoNode, "")
		o.launch("1", "123")
		if o.refused("23", "serving an empty tree") {
			o.replaceNewEnsemble()
			return
		}
		o.awaitServing("1")
		o.written = nil // ZooKeeper has dropped what the standalone server had
		zkctl(o.t, "", "--server", o.servers['1'].client, "get", "/n0").want(o.t, exit.NoNode, "")
	}},
	{name: "back to standalone", always: true, play: func(o *operator) {
		o.begin("123")
		o.stop("1")
		o.launch("1", "")
		if o.refused("1", ":observer in every line but server.1") {
			o.roll("123", "12o3o")
			o.awaitVoters("1")
			o.stop("123")
			o.launch("1", "")
		}
		o.stop("23")
	}},
	{name: "change an address", play: func(o *operator) {
		o.begin("123")
		o.stop("3")
		o.servers['3'].peer = testproc.FreeAddr(o.t)
		o.launch("3", "123")
		o.roll("12", "123")
		o.awaitServing("3")
		o.stop("1")
	}},
	{name: "observer and back", play: func(o *operator) {
		o.begin("123")
		o.roll("123", "123o")
		o.awaitVoters("12")
		o.write()
		o.roll("123", "123")
		o.awaitVoters("123")
		o.stop("1")
	}},
	{name: "wiped dataDir", play: func(o *operator) { o.wipe() }},
	{name: "wiped dataDir", reconfig: true, play: func(o *operator) { o.wipe() }},
	{name: "edit", reconfig: true, always: true, play: func(o *operator) {
		o.begin("123")
		o.roll("12", "12")
		file := filepath.Join(o.servers['1'].dir, "zoo.cfg")
		if o.refused("1", "zkctl reconfig --file "+file) {
			o.operate("reconfig", "--file", file)
			o.awaitVoters("12")
			o.stop("3")
		} else {
			o.awaitVoters("123")
		}
	}},
	{name: "replace", reconfig: true, play: func(o *operator) {
		o.begin("123")
		o.stop("3")
		o.launch("4", "1234")
		o.operate("reconfig", "-remove", "3", "-add", o.line('4', false))
		o.awaitVoters("124")
		o.stop("2")
	}},
	{name: "grow from standalone", reconfig: true, play: func(o *operator) {
		o.launch("1", "")
		o.write()
		o.roll("1", "1")
		o.launch("2", "12")
		o.operate("reconfig", "-add", o.line('2', false))
		o.awaitVoters("12")
	}},
	{name: "observer and back", reconfig: true, play: func(o *operator) {
		o.begin("123")
		o.operate("members", "demote", "3")
		o.awaitVoters("12")
		o.operate("members", "promote", "3")
		o.awaitVoters("123")
		o.stop("1")
	}},
}

// Each procedure ends as it does with ZooKeeper, or zkctl names the command that
// gets there. Afterwards the servers that still run take writes, and have all
// earlier ones.
func TestOperatorsProcedures(t *testing.T) {
	t.Parallel()
	testsize.LongOnly(t, "it restarts many servers")
	for _, p := range procedures {
		for product, apache := range map[string]bool{"zkctl": false, "ZooKeeper": true} {
			if !*allProcedures && (!p.always || apache && !p.withApache) {
				continue
			}
			t.Run(fmt.Sprintf("%s/%s,reconfig=%t", product, p.name, p.reconfig), func(t *testing.T) {
				t.Parallel()
				if apache {
					zookeeper.Require(t)
				}
				o := newOperator(t, apache, p.reconfig)
				p.play(o)
				o.write()
				o.checkWrites()
			})
		}
	}
}

// operator runs the servers of zkctl or of Apache ZooKeeper from their zoo.cfg.
type operator struct {
	t                *testing.T
	apache, reconfig bool
	servers          map[rune]*listedServer
	written          []string
}

type listedServer struct {
	dir, peer, election, client, admin string
	flags                              []string // more for zkctl

	stop    func()   // nil while it does not run
	process *process // of zkctl
}

// ask sends a four-letter word. It gives up soon, because a ZooKeeper that is
// starting may never answer.
func (s *listedServer) ask(word string) string {
	answer, _ := (&zookeeper.Server{Addr: s.client}).Word(word)
	return answer
}

// patiently is eventually for a condition that starts a process, or waits for
// several restarts.
var patiently = testkit.Poll(200*time.Millisecond, 3*waitTimeout)

func newOperator(t *testing.T, apache, reconfig bool) *operator {
	o := &operator{t: t, apache: apache, reconfig: reconfig, servers: map[rune]*listedServer{}}
	for _, id := range "12345" {
		a := freeAddrs(t, 4)
		_, election, _ := strings.Cut(a[1], ":")
		o.servers[id] = &listedServer{dir: t.TempDir(), peer: a[0], election: election, client: a[2], admin: a[3]}
	}
	t.Cleanup(func() { o.stop("12345") })
	return o
}

func (o *operator) line(id rune, observer bool) string {
	s, role := o.servers[id], map[bool]string{false: "participant", true: "observer"}[observer]
	return fmt.Sprintf("server.%c=%s:%s:%s;%s", id, s.peer, s.election, role, s.client)
}

// launch starts servers with a list, or standalone with "". It does not wait.
func (o *operator) launch(ids, list string) {
	lines := []string{
		"initLimit=20", "syncLimit=10", fmt.Sprint("reconfigEnabled=", o.reconfig),
		fmt.Sprint("standaloneEnabled=", list == ""),
		"DigestAuthenticationProvider.superDigest=" + zk.DigestID("super:secret"),
	}
	for _, id := range strings.ReplaceAll(list, "o", "") {
		lines = append(lines, o.line(id, strings.Contains(list, string(id)+"o")))
	}
	for _, id := range ids {
		myid := int(id - '0')
		if list == "" {
			myid = 0 // a standalone server has none
		}
		if o.apache {
			o.launchApache(o.servers[id], myid, lines)
		} else {
			o.launchZkctl(o.servers[id], myid, lines)
		}
	}
}

func (o *operator) launchApache(s *listedServer, myid int, lines []string) {
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		server, err := zookeeper.Start(ctx, zookeeper.Options{Dir: s.dir, Addr: s.client, ID: myid, Config: lines})
		if err == nil {
			<-ctx.Done()
			server.Stop()
		} else if ctx.Err() == nil {
			o.t.Error(err)
		}
	}()
	s.stop = func() { cancel(); <-ended }
}

func (o *operator) launchZkctl(s *listedServer, myid int, lines []string) {
	data, file := filepath.Join(s.dir, "data"), filepath.Join(s.dir, "zoo.cfg")
	must(o.t, os.MkdirAll(data, 0o700))
	if myid != 0 {
		must(o.t, os.WriteFile(filepath.Join(data, "myid"), fmt.Append(nil, myid), 0o600))
	}
	_, port, _ := strings.Cut(s.client, ":")
	text := fmt.Sprintf("dataDir=%s\nclientPort=%s\ntickTime=500\n%s", filepath.ToSlash(data), port, strings.Join(lines, "\n"))
	must(o.t, os.WriteFile(file, []byte(text), 0o600))
	s.process = start(o.t, append([]string{"serve", "--config", file, "--admin-addr", s.admin, "--admin-access", "operate"}, s.flags...)...)
	s.stop = s.process.Kill
}

func (o *operator) stop(ids string) {
	for _, id := range ids {
		if s := o.servers[id]; s.stop != nil {
			s.stop()
			s.stop = nil
		}
	}
}

func (o *operator) running() (ids string) {
	for _, id := range "12345" {
		if o.servers[id].stop != nil {
			ids += string(id)
		}
	}
	return ids
}

// begin bootstraps an ensemble, and waits until all its servers have a first write.
func (o *operator) begin(list string) {
	o.launch(list, list)
	o.write()
	o.checkWrites()
}

// roll restarts servers in turn, with a list. One of ZooKeeper may have to wait for
// the next, because it follows no leader that its list does not have as a voter.
func (o *operator) roll(ids, list string) {
	for _, id := range ids {
		o.stop(string(id))
		o.launch(string(id), list)
		if o.apache && !o.reconfig {
			patiently(o.t, "it answers", func() bool { return o.servers[id].ask("srvr") != "" })
		} else {
			o.awaitServing(string(id))
		}
	}
	o.awaitServing(ids)
}

func (o *operator) wipe() {
	o.begin("123")
	o.stop("3")
	must(o.t, os.RemoveAll(filepath.Join(o.servers['3'].dir, "data")))
	o.roll("3", "123")
	o.awaitVoters("123")
	o.stop("1")
}

// replaceNewEnsemble does what server 1 says, when 2 and 3 have begun without it.
func (o *operator) replaceNewEnsemble() {
	first := o.servers['1']
	patiently(o.t, "server 1 names the command", func() bool {
		said := first.process.Stderr()
		if strings.Contains(said, "there are two ensembles") { // the others were slow to answer at its start
			o.stop("1")
			o.launch("1", "123")
		}
		return strings.Contains(said, "(znodes: 1). To serve it") && strings.Contains(said, "zkctl serve --config "+filepath.Join(first.dir, "zoo.cfg")+" --dir NEWDIR")
	})
	o.stop("123")
	o.roll("1", "123")
	o.launch("2", "123") // with the directory that it had
	o.refused("2", "tree is empty. To join the others")
	o.stop("2")
	for _, id := range "23" {
		o.servers[id].flags = []string{"--dir", o.t.TempDir()}
	}
	o.launch("23", "123")
	o.awaitVoters("123")
	o.checkWrites()
	o.stop("1")
}

func (o *operator) awaitServing(ids string) {
	for _, id := range ids {
		patiently(o.t, fmt.Sprintf("server %c serves", id), func() bool {
			if p := o.servers[id].process; p != nil {
				select {
				case <-p.Done():
					o.t.Fatalf("server %c has ended", id)
				default:
				}
			}
			return strings.Contains(o.servers[id].ask("srvr"), "Mode: ")
		})
	}
}

// awaitVoters waits until the first of these servers knows that they are the
// voters. After an edit, ZooKeeper's config znode may still have the old ones.
func (o *operator) awaitVoters(ids string) {
	o.awaitServing(ids)
	patiently(o.t, "the voters are "+ids, func() bool {
		s, text := o.servers[rune(ids[0])], ""
		if o.apache && !o.reconfig {
			text = s.ask("conf")
		} else {
			text = zkctl(o.t, "", "--server", s.client, "config").out
		}
		list, _ := parseConfig(text)
		voters := ""
		for _, m := range list {
			if m.Role == "participant" {
				voters += m.ID
			}
		}
		return voters == ids
	})
}

// refused is false with ZooKeeper. With zkctl it waits until the servers have
// logged what to do instead.
func (o *operator) refused(ids, advice string) bool {
	for _, id := range ids {
		if !o.apache {
			o.servers[id].process.awaitStderr(advice)
		}
	}
	return !o.apache
}

// run repeats a command on a server until it succeeds, or says that an earlier
// attempt has.
func (o *operator) run(id rune, args ...string) {
	args = append([]string{"--server", o.servers[id].client, "--auth", "digest:super:secret"}, args...)
	o.awaitServing(string(id))
	patiently(o.t, strings.Join(args, " "), func() bool {
		r := zkctl(o.t, "", args...)
		if r.code != 0 {
			o.t.Log(r.err)
		}
		return r.code == 0 || r.code == exit.NodeExists || strings.Contains(r.err, "is already")
	})
}

func (o *operator) operate(args ...string) { o.run('1', args...) }

func (o *operator) write() {
	path := fmt.Sprint("/n", len(o.written))
	o.run(rune(o.running()[0]), "create", path)
	o.written = append(o.written, path)
}

func (o *operator) checkWrites() {
	for _, id := range o.running() {
		for _, path := range o.written {
			o.run(id, "get", path)
		}
	}
}

func (r result) succeeds(t *testing.T) {
	t.Helper()
	if r.code != 0 {
		t.Fatalf("code %d, want 0\n%s", r.code, r.err)
	}
}
