// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"errors"
	"strings"

	"github.com/zk/zk"
	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/cmd/zkctl/internal/textfile"
)

// readIdentities expands the values of a flag such as --auth in place. It
// replaces each @FILE with the identities in that file, one per line. Users
// pass a file to keep their passwords out of the process list.
//
// No @FILE remains afterwards, so a second call does not read the file again,
// and the file may be a pipe. Errors never include a password.
func readIdentities(out *printer, flag string, values *[]string) error {
	var list []string
	for _, value := range *values {
		name, isFile := strings.CutPrefix(value, "@")
		if !isFile {
			if !isIdentity(value) {
				return exit.Usagef("%s: expected scheme:credential, such as digest:user:password, or @FILE", flag)
			}
			list = append(list, value)
			continue
		}
		file, err := textfile.Read(name)
		if err != nil {
			return exit.Usagef("%s: %w", flag, err)
		}
		before := len(list)
		for i, line := range strings.Split(file.Text, "\n") {
			switch {
			case strings.TrimSpace(line) == "" || line[0] == '#':
			case !isIdentity(line):
				return exit.Usagef("%s: %s, line %d: expected scheme:credential, such as sasl:user:password",
					flag, name, i+1)
			default:
				if strings.TrimRight(line, " \t") != line { // allowed in a password, but rarely intended
					out.Notef("%s: %s, line %d: the white space at its end is a part of the password", flag, name, i+1)
				}
				list = append(list, line)
			}
		}
		if len(list) == before {
			return exit.Usagef("%s: %s has no identity", flag, name)
		}
	}
	*values = list
	return nil
}

func isIdentity(text string) bool {
	scheme, _, ok := strings.Cut(text, ":")
	return ok && scheme != "" && !strings.ContainsAny(scheme, "@ \t")
}

// loginAdvice returns a hint to append to err if the server requires SASL
// authentication. For any other error, it returns "".
func loginAdvice(err error) string {
	if !errors.Is(err, zk.ErrAuthRequired) {
		return ""
	}
	return "; log in with an identity sasl:USER:PASSWORD, in --auth or in the file of --auth @FILE"
}
