// SPDX-License-Identifier: Apache-2.0

package zoocfg

import (
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/cmd/zkctl/internal/textfile"
)

func TestPropertiesSyntax(t *testing.T) {
	for text, want := range map[string]string{
		"a=1\nb : 2\n\tc 3  \nd\ne==":             "a=1|b=2|c=3|d=|e==|",
		"\ufeff# x\r\n ! y\\\r\n\r\na=1 # no\r\n": "a=1 # no|",
		"a=1\nb=2\na=3":                           "a=3|b=2|",
		"a=${a}\nb=${HOME}${":                     "a=${a}|b=${HOME}${|",
		"a=1,\\\n   2,\\\n#3\nb=\\\\\nc=\\":       "a=1,2,#3|b=\\|c=|",
		"a=1,\\\r\n   2\r\nb=3\r\n":               "a=1,2|b=3|",
		`a\ b\=c=D\:\\zk\data\tx`:                 "a b=c=D:\\zkdata\tx|",
		`a=\u00fcü😀`:                              "a=üü😀|",
		"# Z\xfcrich\nb=Zürich":                   "b=Zürich|",
		"# Z\xfcrich\na=Z\xfcrich":                "a=Zürich|",
		"# x\ra=1\rb=2\r":                         "a=1|b=2|",
		"a=1\n\ufeffb=2":                          "a=1|b=2|",
		"\xff\xfea\x00=\x001\x00":                 "a=1|",

		"a=1\n# b\n\n  dataDir = C:\\users\nc=2": `zoo.cfg, line 4: a \u lacks`,
		"a=1\\\n2\nb:3\\\n  \\u12":               `zoo.cfg, line 3: a \u lacks`,
		"password\n  =hunter2":                   "zoo.cfg, line 2: it has no key",
		"# a\n====\nb=1\\\n==\n == c ==\nd=2":    "b=1==|d=2|",
		"====\n# Z\xfcrich\n:":                   "zoo.cfg, line 3: it has no key",
		"a=Z\xfcrich\nb=Zürich":                  "zoo.cfg: a: a character cannot be decoded: save the file as UTF-8",
		`a=\ud83d\ude00`:                         "zoo.cfg: a: a character cannot be decoded",
	} {
		list, err := ReadSettings(save(t, "zoo.cfg", text))
		got := ""
		for _, s := range list {
			got += fmt.Sprintf("%s=%s|", s.Key, s.Value)
		}
		if got != want && (exit.Code(err) != exit.Usage || !strings.Contains(err.Error(), want)) {
			t.Errorf("%q: %q, %v; want %q", text, got, err, want)
		}
		if strings.Contains(fmt.Sprint(err), "hunter2") {
			t.Errorf("%q: the error quotes a value: %v", text, err)
		}
	}
}

// Any text is parsed or rejected, and a server line that parses has an address.
func FuzzSettings(f *testing.F) {
	f.Add("a\\ b = \\u00fc,\\\n  c\n#d\n\\")
	f.Add("server.1=[::1]:2888:3888:observer|b:1:2;0.0.0.0:2181")
	f.Fuzz(func(t *testing.T, text string) {
		list, err := parseSettings(textfile.File{Text: text})
		if err != nil && exit.Code(err) != exit.Usage {
			t.Errorf("got %v, want a usage error", err)
		}
		for _, s := range list {
			if server, err := parseServer(s); err == nil {
				if host, _, err := net.SplitHostPort(server.Addr); err != nil || host == "" {
					t.Errorf("%q has the address %q, want a host and a port", s.Value, server.Addr)
				}
			}
		}
	})
}
