// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/zk/zk"
)

// ParseJAAS reads the users and passwords from a JAAS file, which is the Java
// configuration format in which ZooKeeper keeps its SASL users. It returns a
// map from user names to passwords, for use as [SASL.Users].
//
// ParseJAAS reads only the named section of the file. If section is empty, it
// reads the section "Server", as ZooKeeper does:
//
//	Server {
//		org.apache.zookeeper.server.auth.DigestLoginModule required
//		user_alice="secret";
//	};
//
// Like ZooKeeper, ParseJAAS ignores options whose names do not begin with
// "user_". It fails if the section has no users or asks for Kerberos, or if a
// password is empty or refers to a Java property such as ${name}.
//
// All errors match [zk.ErrBadArguments]. An error message gives the line of the
// mistake, but never contains a password.
func ParseJAAS(file []byte, section string) (users map[string]string, err error) {
	section = cmp.Or(section, "Server")
	p := jaasParser{rest: strings.TrimPrefix(string(file), "\ufeff"), line: 1}
	for p.advance(); p.err == nil && p.kind != jaasEnd; {
		line := p.line
		if name := p.expect(jaasText, "the name of a section"); name != section {
			p.parseSection(nil)
			continue
		}
		if users != nil {
			p.fail(line, "there are two sections %q", section)
		}
		users = map[string]string{}
		p.parseSection(users)
		if len(users) == 0 {
			p.fail(line, "the section %q has no option user_NAME", section)
		}
	}
	if p.err != nil {
		return nil, p.err
	}
	if users == nil {
		return nil, fmt.Errorf("wire: JAAS file: there is no section %q: %w", section, zk.ErrBadArguments)
	}
	return users, nil
}

// These are the values of jaasParser.kind. In addition, each character in
// jaasPunctuation is a token whose kind is that character.
const (
	jaasEnd  = 0
	jaasText = 't' // a word or a quoted string

	jaasPunctuation = "{};="
)

// jaasParser parses a JAAS file one token at a time. It records only the first
// error, and afterwards behaves as if it had reached the end of the input
// (jaasEnd).
type jaasParser struct {
	rest string // the text after the current token
	line int    // the line number of the current token
	kind byte   // the kind of the current token
	text string // the text of the current token, if its kind is jaasText
	err  error
}

// fail records an error, unless an earlier error has been recorded, and
// discards the rest of the input.
func (p *jaasParser) fail(line int, format string, args ...any) {
	if p.err == nil {
		p.err = fmt.Errorf("wire: JAAS file, line %d: %s: %w", line, fmt.Sprintf(format, args...), zk.ErrBadArguments)
	}
	p.rest, p.kind = "", jaasEnd
}

// expect consumes the current token and returns its text. If the token is not
// of the given kind, expect records an error. The last argument describes the
// expected token for the message of that error.
func (p *jaasParser) expect(kind byte, what string) string {
	if p.kind != kind {
		p.fail(p.line, "expected %s", what)
	}
	text := p.text
	p.advance()
	return text
}

// parseSection parses the body of a section, starting at its opening brace. It
// adds the section's users to users, or only checks the syntax if users is nil.
func (p *jaasParser) parseSection(users map[string]string) {
	p.expect('{', "{")
	for p.kind == jaasText {
		line := p.line
		module := p.expect(jaasText, "a login module")
		if users != nil && strings.HasSuffix(module, "Krb5LoginModule") {
			p.fail(line, "Kerberos is not supported, only DIGEST-MD5")
		}
		flags := []string{"required", "requisite", "sufficient", "optional"}
		if p.kind != jaasText || !slices.Contains(flags, strings.ToLower(p.text)) {
			p.fail(line, `expected a login module and a flag such as "required"; only the last option ends with ";"`)
		}
		for p.advance(); p.kind == jaasText; {
			p.parseOption(users)
		}
		if p.kind != '}' {
			p.expect(';', `";" after the last option`)
		}
	}
	p.expect('}', "}")
	if p.kind == ';' {
		p.advance()
	}
}

// parseOption parses one option of the form name=value. If the option defines a
// user and users is not nil, parseOption adds the user and its password to
// users.
func (p *jaasParser) parseOption(users map[string]string) {
	line := p.line
	name := p.expect(jaasText, "an option")
	if p.kind != '=' {
		p.fail(line, `expected "=" after the name of an option`)
	}
	p.advance()
	password := p.expect(jaasText, "the value of an option")
	user, ok := strings.CutPrefix(name, "user_")
	switch {
	case !ok || users == nil:
	case !utf8.ValidString(user) || !utf8.ValidString(password):
		p.fail(line, "the text is not UTF-8")
	case user == "":
		p.fail(line, "user_ has no name")
	case password == "":
		p.fail(line, "the password of %q is empty", user)
	case strings.Contains(password, "${"):
		p.fail(line, "the password of %q refers to a Java property: write the password itself", user)
	case users[user] != "" && users[user] != password:
		p.fail(line, "%q has two passwords", user)
	default:
		users[user] = password
	}
}

// advance makes the next token the current one.
func (p *jaasParser) advance() {
	p.skipSpace()
	p.text = ""
	switch {
	case p.rest == "":
		p.kind = jaasEnd
	case strings.Contains(jaasPunctuation, p.rest[:1]):
		p.kind, p.rest = p.rest[0], p.rest[1:]
	case p.rest[0] == '"' || p.rest[0] == '\'':
		p.kind = jaasText
		p.scanString()
	default:
		n := 0
		for n < len(p.rest) && p.rest[n] > ' ' && !strings.Contains(jaasPunctuation+`"'`, p.rest[n:n+1]) &&
			!strings.HasPrefix(p.rest[n:], "//") && !strings.HasPrefix(p.rest[n:], "/*") {
			n++
		}
		p.kind, p.text, p.rest = jaasText, p.rest[:n], p.rest[n:]
		// A file that was copied from a web page may have typographic quotes.
		typographic := func(r rune) bool { return unicode.In(r, unicode.Pi, unicode.Pf, unicode.Zs) }
		if strings.ContainsFunc(p.text, typographic) {
			p.fail(p.line, "typographic quotes or spaces: write plain ones")
		}
	}
}

// skipSpace skips white space and comments.
func (p *jaasParser) skipSpace() {
	for p.rest != "" {
		n := 1
		switch {
		case p.rest[0] <= ' ':
		case p.rest[0] == '#' || strings.HasPrefix(p.rest, "//"):
			n = strings.IndexAny(p.rest, "\r\n")
			if n < 0 {
				n = len(p.rest)
			}
		case strings.HasPrefix(p.rest, "/*"):
			comment, _, closed := strings.Cut(p.rest[2:], "*/")
			if !closed {
				p.fail(p.line, "the comment does not end")
				return
			}
			n = len(comment) + len("/**/")
		default:
			return
		}
		p.line += strings.Count(p.rest[:n], "\n")
		p.rest = p.rest[n:]
	}
}

// scanString reads a quoted string. It interprets escape sequences as Java's
// StreamTokenizer does, so that it yields the same password as ZooKeeper would.
func (p *jaasParser) scanString() {
	var text []byte
	quote, s := p.rest[0], p.rest[1:]
	for s != "" && s[0] != quote && s[0] != '\n' && s[0] != '\r' {
		c := s[0]
		s = s[1:]
		switch {
		case c != '\\' || s == "" || s[0] == '\n' || s[0] == '\r':
			text = append(text, c)
		case isOctal(s[0]):
			var r rune
			for n := 0; n < 3 && s != "" && isOctal(s[0]) && r < 0o40; n++ {
				r, s = 8*r+rune(s[0]-'0'), s[1:]
			}
			text = utf8.AppendRune(text, r)
		default:
			c, s = s[0], s[1:]
			if strings.IndexByte("abfnrtv", c) >= 0 {
				c = "\a\b\f\n\r\t\v"[strings.IndexByte("abfnrtv", c)]
			}
			text = append(text, c)
		}
	}
	if s == "" || s[0] != quote {
		p.fail(p.line, "the string does not end")
		return
	}
	p.text, p.rest = string(text), s[1:]
}

func isOctal(c byte) bool { return '0' <= c && c <= '7' }
