// SPDX-License-Identifier: Apache-2.0

package zoocfg

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/cmd/zkctl/internal/textfile"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func save(t *testing.T, name, text string) string {
	t.Helper()
	name = filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}

func TestPropertiesSyntax(t *testing.T) {
	for text, want := range map[string]string{
		"a=1\nb : 2\n\tc 3  \nd\ne==":             "1 a=1|2 b=2|3 c=3|4 d=|5 e==|",
		"\ufeff# x\r\n ! y\\\r\n\r\na=1 # no\r\n": "4 a=1 # no|",
		"a=1\rb=2\r":                        "1 a=1|2 b=2|",
		"a=1,\\\n   2,\\\n#3\nb=\\\\\nc=\\": "1 a=1,2,#3|4 b=\\|5 c=|",
		`a\ b\=c=D\:\\zk\data\tx`:           "1 a b=c=D:\\zkdata\tx|",
		`a=\u00fc\ud83d\ude00ü`:             "1 a=ü😀ü|",
		"# \xd6\xd0\na=Z\xfcrich":           "2 a=Zürich|",
		"\xff\xfea\x00=\x001\x00":           "1 a=1|",
		"\n\ndataDir=C:\\users":             `line 3: dataDir: \u needs`,
	} {
		list, err := ReadSettings(save(t, "zoo.cfg", text))
		got := ""
		for _, s := range list {
			got += fmt.Sprintf("%d %s=%s|", s.Line, s.Key, s.Value)
		}
		if got != want && (exit.Code(err) != exit.Usage || !strings.Contains(err.Error(), want)) {
			t.Errorf("%q: %q, %v; want %q", text, got, err, want)
		}
	}
}

func TestServerLines(t *testing.T) {
	for value, want := range map[string]string{
		"zk1:2888:3888":                                   "zk1:2888 false ",
		"10.0.0.1:2888:3888:participant;2181":             "10.0.0.1:2888 false :2181",
		"zk_1.example.org:2888:3888:OBSERVER;0.0.0.0:218": "zk_1.example.org:2888 true 0.0.0.0:218",
		"[2001:db8:0:0:0:0:0:1]:2888:3888;[::]:2181":      "[2001:db8::1]:2888 false [::]:2181",
		"[fe80::1%eth0]:2888:3888":                        "[fe80::1%eth0]:2888 false ",
		"a:1:2|b:3:4:observer;5":                          "a:1 true :5",
		"a:1:2;":                                          "a:1 false ",

		"": "", "a:2888": "", "2001:db8::1:2888:3888": "", "a:0:1": "", "a:1:70000": "", "a:1:2:voter": "",
		"a:1:2 # first": "", "a:1:2;b": "", "${HOST}:1:2": "", "a:1:2:observer|b:3:4:participant": "",
	} {
		s, err := parseServer(Setting{"server.01", value, "zoo.cfg", 7})
		if want == "" {
			if err == nil || !strings.HasPrefix(err.Error(), "zoo.cfg, line 7: server.01: ") {
				t.Errorf("%q: got %v, want an error that names line 7", value, err)
			}
		} else if got := fmt.Sprint(s.Addr, " ", s.Observer, " ", s.ClientAddr); err != nil || got != want || s.ID != "1" {
			t.Errorf("%q: got %q, %v, want %q", value, got, err, want)
		}
	}
}

func TestMyID(t *testing.T) {
	for text, want := range map[string]string{
		"3": "3", "03 \r\n": "3", "\ufeff0\n\n": "0", "\xff\xfe3\x00\r\x00\n\x00": "3",
		"": "", "-1": "", "server.3": "", "replace this text": "",
	} {
		if got, err := ReadMyID(filepath.Dir(save(t, "myid", text))); got != want || (err == nil) != (want != "") {
			t.Errorf("%q: got %q, %v, want %q, or an error if that is empty", text, got, err, want)
		}
	}
}

// Whatever parses has valid lines and addresses, and survives being written as
// Java would write it.
func FuzzSettings(f *testing.F) {
	f.Add("a\\ b = \\u00fc,\\\n  c\n#d\n\\")
	f.Add("server.1=[::1]:2888:3888:observer|b:1:2;0.0.0.0:2181")
	escape := func(text string) string {
		var b strings.Builder
		for _, unit := range utf16.Encode([]rune(text)) {
			fmt.Fprintf(&b, `\u%04x`, unit)
		}
		return b.String()
	}
	f.Fuzz(func(t *testing.T, text string) {
		list, _ := parseSettings(textfile.File{Text: text})
		previous := 0
		for _, s := range list {
			if s.Line <= previous || s.Line > 1+strings.Count(text, "\n") {
				t.Errorf("%v follows line %d, want a later line of the text", s, previous)
			}
			previous = s.Line
			again, err := parseSettings(textfile.File{Text: escape(s.Key) + "=" + escape(s.Value)})
			if err != nil || len(again) != 1 || again[0].Key != s.Key || again[0].Value != s.Value {
				t.Errorf("%q=%q is read again as %v, %v, want that one setting", s.Key, s.Value, again, err)
			}
			if server, err := parseServer(s); err == nil {
				if host, _, err := net.SplitHostPort(server.Addr); err != nil || host == "" {
					t.Errorf("%q has the address %q, want a host and a port", s.Value, server.Addr)
				}
			}
		}
	})
}
