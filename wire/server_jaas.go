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

// ParseJAAS returns the passwords by user name from one section of a JAAS file,
// for [SASL.Users]. An empty section means "Server", as in ZooKeeper:
//
//	Server {
//		org.apache.zookeeper.server.auth.DigestLoginModule required
//		user_alice="secret";
//	};
//
// Like ZooKeeper, it ignores other sections, and options that do not begin with
// "user_". It rejects a section that has no users or asks for Kerberos, an empty
// password, and a password with a Java property such as ${name}.
//
// An error matches zk.ErrBadArguments. It names the line, but no password.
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

// The kinds of tokens, besides the characters of jaasPunctuation.
const (
	jaasEnd  = 0
	jaasText = 't' // a word or a quoted string

	jaasPunctuation = "{};="
)

// jaasParser keeps its first error. After that, every token is jaasEnd.
type jaasParser struct {
	rest string // the text after the current token
	line int    // of the current token
	kind byte   // of the current token
	text string // of the current token, if it is jaasText
	err  error
}

// fail records an error, unless there is one already, and ends the input.
func (p *jaasParser) fail(line int, format string, args ...any) {
	if p.err == nil {
		p.err = fmt.Errorf("wire: JAAS file, line %d: %s: %w", line, fmt.Sprintf(format, args...), zk.ErrBadArguments)
	}
	p.rest, p.kind = "", jaasEnd
}

// expect consumes a token of the kind, and returns its text.
func (p *jaasParser) expect(kind byte, what string) string {
	if p.kind != kind {
		p.fail(p.line, "expected %s", what)
	}
	text := p.text
	p.advance()
	return text
}

// parseSection reads what follows the name of a section. It collects the users,
// unless users is nil.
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

// parseOption reads name=value. If the option names a user, and users is not
// nil, it adds that user.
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

// scanString reads a quoted string with the escapes of Java's StreamTokenizer,
// so that a password means what it meant to ZooKeeper.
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
