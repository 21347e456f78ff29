// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
)

// A member's directory and the requests in its log can be inspected, both while
// it runs and afterwards.
func TestInspectShowsDirectoryAndLog(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	data, backup := filepath.Join(dir, "m"), filepath.Join(dir, "backup.gz")
	p, addr := serve(t, "--id", "a", "--dir", data)
	useServers(t, addr)
	zkctl(t, "", "create", "/app", "é \"1\"").want(t, 0, "/app\n")
	zkctl(t, "", "create", "-s", "-t", "1h", "/app/a job-", strings.Repeat("é", 100)).want(t, 0, "/app/a job-0000000000\n")
	zkctl(t, "", "set", "-v", "7", "/app", "2").want(t, exit.BadVersion, "")
	zkctl(t, "", "create", "/other").want(t, 0, "/other\n")
	zkctl(t, "", "backup", backup).want(t, 0, "")
	has := func(args string, lines ...string) {
		t.Helper()
		r := zkctl(t, "", append([]string{"inspect"}, strings.Fields(args)...)...)
		for _, line := range lines {
			if !regexp.MustCompile("(?m)^" + line + "$").MatchString(r.out) {
				t.Errorf("inspect %s: no line %s in\n%s%s", args, line, r.out, r.err)
			}
		}
		if r.code != 0 || r.err != "" {
			t.Errorf("inspect %s: %v, want code 0 and nothing on the standard error", args, r)
		}
	}
	has(data, "running +a member is running on it, and may have written more since", "member +a", "voters +a", "znodes +7, of them 0 ephemeral, with [0-9]+ bytes", "checksums +hold")
	has(backup, "kind +backup of /", "znodes +4, .*", "checksums +hold")
	p.end(os.Interrupt)
	has("--log "+data, "[0-9]+ 0x[0-9a-f]+ 20[-0-9]+T[0-9:.]+Z 0x[0-9a-f]+ create /app \"é \\\\\"1\\\\\"\"", ".* open session", ".* create /other null")
	r := zkctl(t, "", "inspect", "--path", "/app", data)
	lines := strings.Split(strings.TrimSpace(r.out), "\n")
	if len(lines) != 3 || !strings.HasSuffix(lines[1], `create "/app/a job-0000000000" "`+strings.Repeat("é", 30)+`"... (200 bytes) sequential ttl 3600000`) || !strings.HasSuffix(lines[2], `set /app "2" version 7: version conflict`) {
		t.Errorf("got %q, want three lines, with the create and the refused set", lines)
	}
	entry, rest, _ := strings.Cut(lines[2], " ")
	zxid, rest, _ := strings.Cut(rest, " ")
	when, _, _ := strings.Cut(rest, " ")
	for _, place := range []string{entry, zxid, when} {
		zkctl(t, "", "inspect", "--path", "/app", "--from", place, "--to", place, data).want(t, 0, lines[2]+"\n")
	}
	var s stored
	must(t, json.Unmarshal([]byte(zkctl(t, "", "inspect", "-o", "json", data).out), &s))
	if s.Running || s.Member != "a" || s.Znodes != 7 || s.Zxid <= zxid || s.Error != "" {
		t.Errorf("got %+v, want the stopped member a, with 7 znodes and no damage", s)
	}
	var q loggedRequest
	must(t, json.Unmarshal([]byte(zkctl(t, "", "inspect", "-o", "json", "--from", entry, "--to", entry, data).out), &q))
	if q.Zxid != zxid || q.Error != "version conflict" || len(q.Steps) != 1 {
		t.Errorf("got %+v, want one step at zxid %v, with a version conflict", q, zxid)
	}

	zkctl(t, "", "inspect", "--from", "soon", data).want(t, exit.Usage, "")
	zkctl(t, "", "inspect", filepath.Join(dir, "none")).want(t, exit.NoNode, "")
	segment := filepath.Join(data, "log", "1.segment")
	b, err := os.ReadFile(segment)
	must(t, err)
	b[200] ^= 1
	must(t, os.WriteFile(segment, b, 0o600))
	if r := zkctl(t, "", "inspect", data); r.code != exit.Internal || !strings.Contains(r.out, "do not hold") || !strings.Contains(r.err, "1.segment is damaged") {
		t.Errorf("got %+v, want an error that names the damaged segment", r)
	}
}

func TestInspectShortensDataInWhichNoRuneStarts(t *testing.T) {
	got := stepText(zk.OpSet("/a", []byte(strings.Repeat("\x80", 100)), zk.AnyVersion), "")
	if want := `\x80\x80"... (100 bytes)`; !strings.HasSuffix(got, want) {
		t.Errorf("got %s, want it to end with %s", got, want)
	}
}
