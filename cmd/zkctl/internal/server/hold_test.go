// SPDX-License-Identifier: Apache-2.0

package server

import (
	"fmt"
	"strings"
	"testing"

	"github.com/zk/zk/cmd/zkctl/internal/exit"
)

func TestHoldKnowsZooKeepersQuorum(t *testing.T) {
	inDirWith(t, "data/myid", "2", "data/version-2/log.1", "", "zoo.cfg", "dataDir=data\nclientPort=1\n"+
		"server.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2\ngroup.1=1:2:3\nweight.1=3\nweight.3=0")
	f := &Config{ZooCfg: "zoo.cfg", Dir: "new"}
	_, err := check(f, "dir")
	if got, want := fmt.Sprint(f.hold.quorum), "[map[1:3 2:1]]"; got != want || err != nil {
		t.Errorf("got %s, %v, want %s", got, err, want)
	}
}

// An earlier release has taken over, and has left no marker (OP-90).
func TestStartAfterAnUpgradeMarksTheFiles(t *testing.T) {
	inDirWith(t, "data/version-2/log.1", "", "zoo.cfg", "dataDir=data\nclientPort=1",
		"mounted/raft.db", "", "mounted/takeover", "done, after ZooKeeper's log.1\n")
	if _, err := check(&Config{ZooCfg: "zoo.cfg", Dir: "mounted"}, "dir"); err != nil {
		t.Fatal(err)
	}
	for _, f := range []*Config{
		{ZooCfg: "zoo.cfg", Dir: "empty"},
		{FromDirs: []string{"data/version-2"}},
	} {
		if _, err := check(f, "dir"); exit.Code(err) != exit.Usage || !strings.Contains(err.Error(), "taken over before") {
			t.Errorf("--dir %q: got %v, want a refusal because the files were taken over", f.Dir, err)
		}
	}
}
