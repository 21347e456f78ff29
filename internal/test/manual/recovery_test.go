// SPDX-License-Identifier: Apache-2.0

package manual

import (
	"bytes"
	"context"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/zk/zk"
	"github.com/zk/zk/admin"
	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/zktest"
)

// The commands in docs/recovery.md take a backup, and bring back its data.
func TestRestoreCommandsUndoAChange(t *testing.T) {
	for _, tool := range []string{"sh", "curl", "jq"} {
		_, err := exec.LookPath(tool)
		testkit.Need(t, err)
	}
	ctx := t.Context()
	m, err := zk.Open(ctx, zk.Config{})
	must(t, err)
	defer m.Close()
	s, err := m.Session(ctx)
	must(t, err)
	_, err = s.Create(ctx, "/a", []byte("kept"), zk.Persistent)
	must(t, err)
	mux := http.NewServeMux()
	mux.Handle("/zk/", &admin.Handler{Member: m, Auth: admin.Password("root", "PASSWORD", admin.Caller{Access: admin.Operate})})
	server := httptest.NewServer(mux)
	defer server.Close()

	script := "set -ev\n"
	for _, b := range blocks(t) {
		if b.page == "docs/recovery.md" && b.language == "sh" {
			script += strings.ReplaceAll(b.text, "http://localhost:8080", server.URL)
		}
	}
	backup, restore, ok := strings.Cut(script, "\nid=")
	if !ok {
		t.Fatalf("got %q, want a backup, and then the ensemble's ID", script)
	}
	cmd := exec.Command("sh", "-c", backup+"\ncurl -f -u root:PASSWORD -X PUT $zk/znodes/a -d mistake\nid="+restore)
	cmd.Dir = t.TempDir()
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	s, err = m.NewSession(ctx, zk.SessionConfig{})
	must(t, err)
	if data, _, err := s.Get(ctx, "/a"); string(data) != "kept" || err != nil {
		t.Errorf("got %q, %v, want the data of the backup", data, err)
	}
}

// Without a quorum, a backup succeeds, and only a Sync before it fails.
func TestSyncKeepsABackupJobFromSucceedingAlone(t *testing.T) {
	zktest.Run(t, 3, zktest.Config{}, func(t *testing.T, ctx context.Context, c *zktest.Cluster) {
		s, err := c.Member(0).Session(ctx)
		must(t, err)
		c.Isolate(0)
		var backup bytes.Buffer
		if _, err := c.Member(0).Backup(ctx, &backup); err != nil || backup.Len() == 0 {
			t.Errorf("got %d bytes, %v, want the member's copy", backup.Len(), err)
		}
		syncing, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		if err := s.Sync(syncing); err == nil {
			t.Error("Sync succeeds, want an error without a quorum")
		}
	})
}
