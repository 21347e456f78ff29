// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/internal/test/testproc"
)

func TestLineIsSplitBySyntax(t *testing.T) {
	const refused = "refused"
	for _, c := range []struct {
		data, auto, sh, zkCli string
		warns                 bool
	}{
		{`{"workers":"8"}`, refused, `{workers:8}`, `{"workers":"8"}`, false},
		{`#ff0000`, refused, ``, `#ff0000`, false},
		{`C:\data\in`, refused, `C:datain`, `C:\data\in`, false},
		{`it's`, refused, refused, `it's`, false},
		{`'{"a": "b"}'`, `{"a": "b"}`, `{"a": "b"}`, `{"a": "b"}`, false},
		{`"C:\data"`, `C:\data`, `C:\data`, `C:\data`, false},
		{`"a\\b"`, `a\b`, `a\b`, `a\\b`, true},
		{`'it'\''s'`, `it's`, `it's`, refused, false},
		{`"{\"a\":1}"`, `{"a":1}`, `{"a":1}`, refused, false},
		{`k='a b'`, `k=a b`, `k=a b`, `k='a|b'`, false},
		{`text:"@a"`, `text:@a`, `text:@a`, `text:"@a"`, true},
		{`x #why`, `x`, `x`, `x|#why`, false},
		{`# why`, ``, ``, `#|why`, false},
		{"'Z\xfcrich'", "Z\xfcrich", "Z\xfcrich", "Z\xfcrich", false},
		{"x\rls /", refused, refused, refused, false},
		{"x # why\rls /", refused, refused, refused, false},
	} {
		for syntax, want := range map[string]string{syntaxAuto: c.auto, syntaxSh: c.sh, syntaxZkCli: c.zkCli} {
			words, warns, err := parseLine("create /a "+c.data, syntax)
			got := refused
			if exit.Code(err) != exit.Usage {
				got = strings.Join(words[2:], "|")
			}
			if got != want || warns != (c.warns && syntax == syntaxAuto) {
				t.Errorf("%q with %s: %q, warns %v; want %q", c.data, syntax, got, warns, want)
			}
		}
	}
}

// Any bytes in single quotes arrive unchanged, and no line causes a panic.
func FuzzParseLine(f *testing.F) {
	f.Add(`set /a "b\"" c\ d #e`)
	f.Add("\xff\\")
	f.Fuzz(func(t *testing.T, text string) {
		for _, syntax := range []string{syntaxAuto, syntaxSh, syntaxZkCli} {
			parseLine(text, syntax)
			data := strings.ReplaceAll(text, "'", "")
			words, differs, err := parseLine("set /a '"+data+"'", syntax)
			if err != nil || differs || !slices.Equal(words, []string{"set", "/a", data}) {
				t.Errorf("%s: got %q, %v, %v, want set, /a and %q, with no difference", syntax, words, differs, err, data)
			}
		}
	})
}

func TestScriptFileIsCheckedBeforeItRuns(t *testing.T) {
	t.Parallel()
	_, addr := serve(t)
	useServers(t, addr)
	file := filepath.Join(t.TempDir(), "script")
	run := func(script string, flags ...string) result {
		must(t, os.WriteFile(file, []byte(script), 0o600))
		return zkctl(t, "", append(flags, "--file", file)...)
	}
	for _, bad := range []string{`create /b {"a":1}`, "creat /b", "create --nope /b", "set /b", "ls -R -w /"} {
		r := run("create /a\r\n\r\n" + bad + "\r\n")
		r.want(t, exit.Usage, "")
		if !strings.Contains(r.err, "line 3: ") {
			t.Errorf("%s: the error is %q, want it to name line 3", bad, r.err)
		}
	}
	in, err := os.Open(file)
	must(t, err)
	defer in.Close()
	redirected := command(t)
	redirected.Stdin = in
	if r := testproc.Run(t, redirected); r.Code != exit.Usage || r.Stdout != "" {
		t.Errorf("from a redirected file: %+v, want code %d and no output", r, exit.Usage)
	}
	for script, says := range map[string]string{
		"create /a\n" + utf16Of("create /b\r\n", binary.LittleEndian)[2:]: "mixes encodings", // PowerShell's >>
		"# why\rcreate /a\r": "carriage return",
	} {
		r := run(script)
		r.want(t, exit.Usage, "")
		if !strings.Contains(r.err, says) {
			t.Errorf("%q: the error is %q, want %q", script, r.err, says)
		}
	}
	run("create /a 'Z\xfc\ufeff\r.'\nget /a\nquit\nnonsense\n").want(t, 0, "/a\nZ\xfc\ufeff\r.\n")
	run("# why\nset /a 0x10\nget /a\nset /a @me\nget /a\nset -b /a aGk=\nget /a\n", "--syntax", "zkcli").
		want(t, 0, "0x10\n@me\nhi\n")
}
