// SPDX-License-Identifier: Apache-2.0

package server

import (
	"fmt"
	"testing"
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
