// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/zk/zk/cmd/zkctl/internal/exit"
)

func saveFile(t *testing.T, text string) string {
	name := filepath.Join(t.TempDir(), "file")
	must(t, os.WriteFile(name, []byte(text), 0o600))
	return name
}

func TestCommandsLogInWithSASL(t *testing.T) {
	t.Parallel()
	requiring := func(password string) string {
		users := saveFile(t, `Server { a.DigestLoginModule required user_ops="`+password+`"; };`)
		_, addr := serve(t, "--jaas-file", users, "--require-sasl")
		return addr
	}
	old, ours := requiring("old"), requiring("new: 1")
	_, open := serve(t)
	useServers(t, ours)
	oldLogin, login := "@"+saveFile(t, "sasl:ops:old"), "@"+saveFile(t, "# ops\r\n\r\nsasl:ops:new: 1\r\ndigest:a:b\r\n")
	zkctl(t, "", "--server", old, "--auth", oldLogin, "create", "/a", "x", "sasl:ops:cdrwa").want(t, 0, "/a\n")

	if r := zkctl(t, "", "ls", "/"); r.code != exit.Auth || !strings.Contains(r.err, "sasl:USER:PASSWORD") {
		t.Errorf("without a login: %+v, want code %d and a hint at sasl:USER:PASSWORD", r, exit.Auth)
	}
	if r := zkctl(t, "", "--auth", login, "migrate", "--from", old); r.code != exit.Auth || !strings.Contains(r.err, "--from: ") ||
		!strings.Contains(r.err, "--from-auth") {
		t.Errorf("with the other side's password: %+v, want code %d and an error about --from that names --from-auth", r, exit.Auth)
	}
	if r := zkctl(t, "", "setquota", "-n", "1", "/a"); r.code != exit.Auth || strings.Contains(r.err, "no node") {
		t.Errorf("setquota without a login: %+v, want code %d and no mention of a missing node", r, exit.Auth)
	}
	file := filepath.Join(t.TempDir(), "backup")
	for _, args := range [][]string{
		{"migrate", "--from", old, "--from-auth", oldLogin},
		{"migrate", "--from", open, "--from-auth", "none"},
		{"backup", file},
		{"delete", "/a"},
		{"restore", file},
		{"queue", "enqueue", "/q", "job"},
		{"lock", "/l", program, "version"},
	} {
		if r := zkctl(t, "", append([]string{"--auth", login}, args...)...); r.code != 0 {
			t.Errorf("%s: got %+v, want success", args, r)
		}
	}
	zkctl(t, "addauth sasl 'ops:new: 1'\nget /a\nclose\nget /a\n").want(t, 0, "x\nx\n")
}

func TestBadIdentitiesAreRefusedWithoutShowingThem(t *testing.T) {
	for _, value := range []string{
		"secret", "@" + saveFile(t, "sasl:a:b\nsecret"), "@" + saveFile(t, " sasl:a:secret"),
		"@" + saveFile(t, "@other:secret"), "@" + saveFile(t, "# secret\n"), "@" + t.TempDir(),
	} {
		if err := readIdentities(&printer{}, "--auth", &[]string{value}); exit.Code(err) != exit.Usage || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: got %v, want a usage error without the password", value, err)
		}
	}
}

func TestSpaceAtTheEndOfAnIdentityIsKeptAndReported(t *testing.T) {
	var notes strings.Builder
	values := []string{"@" + saveFile(t, "digest:a:b\r\ndigest:c:secret \r\n")}
	must(t, readIdentities(&printer{err: &notes}, "--auth", &values))
	if got := notes.String(); !strings.Contains(got, "line 2: the white space") || strings.Contains(got, "line 1") || strings.Contains(got, "secret") {
		t.Errorf("got %q, want a note on line 2 alone, without the password", got)
	}
	if want := "digest:c:secret "; values[1] != want {
		t.Errorf("got %q, want %q", values[1], want)
	}
}
