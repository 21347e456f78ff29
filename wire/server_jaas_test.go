// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/zk/zk"
)

const jaasFile = "\ufeff" + `/* Several
   lines */
QuorumServer { com.sun.security.auth.module.Krb5LoginModule required keyTab="${home}/k" user_other="x"; };
# a comment
"Server"{ // another
	org.apache.zookeeper.server.auth.DigestLoginModule REQUIRED
		username="ignored" debug=true
		user_alice = "a;b}//c/*#"
		// user_gone="x"
		user_bob.smith-2=plain/* why */
		"user_eve@example.com"='q"\\\t\101\400\d'
		user_zoë="pässword";
	org.apache.kafka.common.security.plain.PlainLoginModule optional user_carol=1234
}
Client { m required username="alice" password="a"; };`

func TestParseJAASReadsUsersAndRejectsBadFiles(t *testing.T) {
	want := map[string]string{
		"alice": "a;b}//c/*#", "bob.smith-2": "plain", "eve@example.com": "q\"\\\tA 0d", "zoë": "pässword",
		"carol": "1234",
	}
	for _, end := range []string{"\n", "\r\n"} {
		got, err := ParseJAAS([]byte(strings.ReplaceAll(jaasFile, "\n", end)), "")
		if err != nil || !maps.Equal(got, want) {
			t.Errorf("got %q, %v, want %q", got, err, want)
		}
	}
	const begin = "Server {\nm required\n"
	for file, want := range map[string]string{
		"":                                          `no section "Server"`,
		`server { m required user_a="x"; }`:         `no section "Server"`,
		begin + `password="secret"; };`:             `line 1: the section "Server" has no option`,
		begin + `user_a="secret` + "\n;};":          "line 3: the string does not end",
		begin + `user_a=""; };`:                     `line 3: the password of "a" is empty`,
		begin + `user_a="${secret}"; };`:            "line 3: the password of \"a\" refers to a Java property",
		begin + `user_a=“secret”; };`:               "line 3: typographic",
		begin + "user_a=\"secret\xe9\"; };":         "line 3: the text is not UTF-8",
		begin + `user_="secret"; };`:                "line 3: user_ has no name",
		begin + "user_a=my secret\n;};":             `line 3: expected "="`,
		begin + `user_a="secret";`:                  "line 3: expected }",
		begin + "/* secret":                         "line 3: the comment does not end",
		begin + "user_a=x\nuser_a=secret;};":        `line 4: "a" has two passwords`,
		begin + "user_a=x;\nuser_b=secret;};":       "line 4: expected a login module",
		begin + "user_a=x;};\n" + begin + "};":      "line 4: there are two sections",
		"Server {\na.Krb5LoginModule required;\n};": "line 2: Kerberos",
	} {
		users, err := ParseJAAS([]byte(file), "")
		if text := fmt.Sprint(err); users != nil || !errors.Is(err, zk.ErrBadArguments) ||
			!strings.Contains(text, want) || strings.Contains(text, "secret") {
			t.Errorf("%q: %v, want %s", file, err, want)
		}
	}
}

// What is accepted means the same when it is written out and read again.
func FuzzJAAS(f *testing.F) {
	f.Add([]byte(jaasFile))
	quote := strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`, "\r", `\r`).Replace
	f.Fuzz(func(t *testing.T, file []byte) {
		users, err := ParseJAAS(file, "")
		if err != nil {
			if !errors.Is(err, zk.ErrBadArguments) {
				t.Error(err)
			}
			return
		}
		text := "Other { m required"
		for user, password := range users {
			text += fmt.Sprintf(` "user_%s"="%s"`, quote(user), quote(password))
		}
		if again, err := ParseJAAS([]byte(text+"; };"), "Other"); err != nil || !maps.Equal(again, users) {
			t.Errorf("%q, and then %q, %v; want the same", users, again, err)
		}
	})
}
