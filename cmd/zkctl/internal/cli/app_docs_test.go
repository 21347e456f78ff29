// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/internal/test/testsize"
	"github.com/spf13/cobra"
)

// The four tasks that docs/zkctl.md describes work on an ensemble of three.
func TestDocumentedTasksWork(t *testing.T) {
	testsize.SkipByDefault(t, "it runs every task of the page")
	text, err := os.ReadFile("../../../../docs/zkctl.md")
	must(t, err)
	dir, ids := t.TempDir(), []string{"a", "b", "c"}
	t.Setenv("PATH", filepath.Dir(program)+string(os.PathListSeparator)+os.Getenv("PATH"))
	secret := filepath.Join(dir, "secret")
	must(t, os.WriteFile(secret, []byte(zkctl(t, "", "secret").out), 0o600))
	flags := []string{"--reconfig", "--super-digest", "super:" + digestOf("super:secret"), "--secret-file", secret}
	peers := freeAddrs(t, len(ids))
	for i, id := range ids {
		flags = append(flags, "--member", id+"="+peers[i])
	}
	members := map[string]*process{}
	for _, id := range ids { // each prints its line once there is a quorum
		members[id] = start(t, append([]string{"serve", "--client-addr", "127.0.0.1:0", "--id", id, "--dir", filepath.Join(dir, id)}, flags...)...)
	}
	var clients []string
	for _, id := range ids {
		clients = append(clients, field(t, members[id].line(), "client"))
	}
	t.Setenv("ZK_SERVERS", strings.Join(clients[:2], ","))
	here := strings.NewReplacer("HERE:7001", "127.0.0.1:0 --client-addr 127.0.0.1:0", "THERE:7001", peers[0], "/var/lib/zk", filepath.Join(dir, "d"), "PASSWORD", "secret",
		"--secret-file secret", "--secret-file "+secret)
	// run runs the zkctl commands in a row of the table, and returns the output
	// of the last one.
	run := func(task string, between func()) string {
		t.Helper()
		row := regexp.MustCompile(`(?m)^\| ` + task + `[^|]* \| ([^|]*) \|`).FindSubmatch(text)
		if row == nil {
			t.Fatalf("the page does not say how to %s", task)
		}
		printed := ""
		for i, command := range regexp.MustCompile("`(zkctl [^`]*)`").FindAllSubmatch(row[1], -1) {
			if i > 0 {
				between()
			}
			words := here.Replace(string(command[1]))
			if strings.HasPrefix(words, "zkctl serve ") {
				start(t, strings.Fields(words)[1:]...).line()
				continue
			}
			cmd := exec.Command("sh", "-c", words)
			cmd.Dir = dir
			out, err := cmd.CombinedOutput()
			printed = string(out)
			if err != nil {
				t.Fatalf("%s: got %v, want success\n%s", words, err, out)
			}
		}
		return printed
	}

	holder := start(t, "lock", "/locks/report", "sh", "-c", "echo held; exec sleep 1000")
	t.Cleanup(func() { holder.end(sigterm) }) // SIGKILL would leave its command running
	holder.line()
	if got := run("who holds", nil); !strings.HasPrefix(got, "holds") {
		t.Errorf("it prints %q, want it to begin with \"holds\"", got)
	}
	zkctl(t, "", "create", "-p", "/app/config", "off").want(t, 0, "/app/config\n")
	run("change a value", func() {})
	zkctl(t, "", "get", "/app/config").want(t, 0, "on\n")
	zkctl(t, "", "set", "-v", "0", "/app/config", "off").want(t, exit.BadVersion, "")
	zkctl(t, "", "create", "/other").want(t, 0, "/other\n")
	run("put one subtree", func() {
		zkctl(t, "", "deleteall", "--yes", "/app").want(t, 0, "")
		zkctl(t, "", "create", "-p", "/app/wrong").want(t, 0, "/app/wrong\n")
		zkctl(t, "", "set", "/other", "new").want(t, 0, "")
	})
	zkctl(t, "", "ls", "-R", "/app").want(t, 0, "/app\n/app/config\n")
	zkctl(t, "", "get", "/other").want(t, 0, "new\n")
	members["c"].Kill()
	run("replace a dead member", func() {})
	eventually(t, "d has replaced c", func() bool {
		var has []string
		for _, line := range strings.Split(strings.TrimSpace(zkctl(t, "", "members").out), "\n") {
			id, _, _ := strings.Cut(line, " ")
			has = append(has, id)
		}
		return strings.Join(has, "") == "abd"
	})
}

// The commands in docs/zkctl.md print what the page shows.
func TestDocumentedOutputMatches(t *testing.T) {
	text, err := os.ReadFile("../../../../docs/zkctl.md")
	must(t, err)
	_, addr := serve(t)
	t.Setenv("ZK_SERVERS", addr)
	t.Setenv("PATH", filepath.Dir(program)+string(os.PathListSeparator)+os.Getenv("PATH"))
	blocks := regexp.MustCompile("(?ms)^```console\n(.*?)^```$").FindAllSubmatch(text, -1)
	if len(blocks) < 2 {
		t.Fatal("the page shows too little")
	}
	jobZxid := regexp.MustCompile(`(entry-\S+\.)[0-9a-f]+`) // differs from run to run
	for _, b := range blocks {
		for step := range strings.SplitSeq(strings.TrimPrefix(string(b[1]), "$ "), "\n$ ") {
			command, want, _ := strings.Cut(strings.TrimSuffix(step, "\n"), "\n")
			out, err := exec.Command("sh", "-c", command).CombinedOutput()
			got := strings.TrimSuffix(string(out), "\n")
			if err != nil || jobZxid.ReplaceAllString(got, "$1") != jobZxid.ReplaceAllString(want, "$1") {
				t.Errorf("$ %s\n%s\n%v, want\n%s", command, got, err, want)
			}
		}
	}
	// The pages on zkctl mention every command, and every flag of serve.
	for _, page := range []string{"serve.md", "migration.md", "zkcli.md"} {
		more, err := os.ReadFile("../../../../docs/zookeeper/" + page)
		must(t, err)
		text = append(text, more...)
	}
	for _, command := range regexp.MustCompile(`(?m)^  (\w+) +`).FindAllStringSubmatch(zkctl(t, "", "--help").out, -1) {
		if name := command[1]; name != "help" && !strings.Contains(string(text), "`"+name) && !strings.Contains(string(text), "zkctl "+name) {
			t.Errorf("no page on zkctl mentions %s", name)
		}
	}
	help := zkctl(t, "", "serve", "--help").out
	for _, flag := range regexp.MustCompile(`(?m)^ +(--[a-z-]+)`).FindAllStringSubmatch(help, -1) {
		if !strings.Contains(string(text), "`"+flag[1]) && !strings.Contains(string(text), " "+flag[1]+" ") {
			t.Errorf("no page on zkctl mentions %s", flag[1])
		}
	}
}

// The self-contained examples in the help succeed. Each command's examples run
// in order, on a separate tree.
func TestHelpExamplesRun(t *testing.T) {
	testsize.SkipByDefault(t, "it runs every example of the help")
	_, addr := serve(t, "--words", "mntr")
	dir := t.TempDir()
	t.Setenv("PATH", filepath.Dir(program)+string(os.PathListSeparator)+os.Getenv("PATH"))
	must(t, os.WriteFile(filepath.Join(dir, "config.yml"), []byte("workers: 4\n"), 0o600))
	must(t, os.WriteFile(filepath.Join(dir, "report.sh"), []byte("#!/bin/sh\ntest -n \"$ZK_TOKEN\"\n"), 0o700))
	run := func(command string) {
		t.Helper()
		cmd := exec.Command("sh", "-c", command)
		cmd.Dir = dir
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("%s: got %v, want success\n%s", command, err, out)
		}
	}
	elsewhere := map[string]string{
		"zkctl": "TestDocumentedOutputMatches", "serve": "TestServe of internal/test/manual", "members": "TestDocumentedTasksWork", "add": "TestMembersReplacesMember", "reconfig": "TestMembersReplacesMember", "status": "TestStatusShowsServersAndClients",
		"migrate": "TestMigrateCopiesUnderWrites", "recover": "TestRecoverServesFromOneMember", "recover-quorum": "TestRecoverQuorumKeepsSurvivorRunning", "inspect": "TestInspectShowsDirectoryAndLog", "watch": "TestWatchPrintsChanges", "setquota": "TestCommands: there is none below a chroot", "shards": "TestShardsListsOwners",
	}
	ran := 0
	var all func(cmd *cobra.Command)
	all = func(cmd *cobra.Command) {
		for _, sub := range cmd.Commands() {
			all(sub)
		}
		if cmd.Example == "" || elsewhere[cmd.Name()] != "" {
			return
		}
		t.Setenv("ZK_SERVERS", addr)
		run("printf 'create -p /%s on\\n' " + strings.ReplaceAll("ROOT/app/config ROOT/app/jobs ROOT/app/old/er ROOT/app/logo", "ROOT", cmd.Name()) + " | zkctl")
		t.Setenv("ZK_SERVERS", addr+"/"+cmd.Name())
		run("zkctl backup last-night.gz && zkctl export /app > app.json")
		for line := range strings.Lines(cmd.Example) {
			line = strings.TrimSpace(line)
			if strings.HasPrefix(line, "zkctl deleteall /") || strings.HasPrefix(line, "zkctl restore --delete") || strings.HasPrefix(line, "zkctl import --to") {
				line += " --yes" // there is no terminal for a prompt
			}
			run(line)
			ran++
		}
	}
	all(newApp(t.Context(), nil, nil, nil, nil).commands())
	if ran < 20 {
		t.Errorf("the help has %d examples to run, want at least 20", ran)
	}
}
