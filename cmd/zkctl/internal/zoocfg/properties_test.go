// SPDX-License-Identifier: Apache-2.0

package zoocfg

import (
	"fmt"
	"net"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/cmd/zkctl/internal/textfile"
)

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
