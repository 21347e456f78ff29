// SPDX-License-Identifier: Apache-2.0

package house

import (
	"go/ast"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/zk/zk/internal/test/testkit"
)

var (
	goCommand   = regexp.MustCompile(`\bgo (-C \S+ )?(test|run|doc)\b`)
	workingDir  = regexp.MustCompile(`\b(?:cd|go -C) ([\w/]+) `)
	packageArg  = regexp.MustCompile(`^\.(/[\w/{},.]+)?$`)
	testFilter  = regexp.MustCompile(`(?:^|[ (])-(run|skip|bench|fuzz) ('[^']*'|[\w/]+|\.)`)
	placeholder = regexp.MustCompile(`^(X|NAME|FuzzName|\./PACKAGE|\^\$)$`)
)

// go test passes if its pattern matches nothing, so a command that a move or a
// new name has left behind would go unnoticed.
func TestCommandsMatchSomething(t *testing.T) {
	m := source(t)
	if testkit.IsDownload(m.root) {
		t.Skip("SKIPPED: a download lacks the files of the nested modules")
	}
	texts, funcs := map[string]string{}, map[string][]string{} // by file, and by folder
	for _, name := range m.texts {
		if path.Ext(name) == ".md" || name == "Makefile" || under(name, ".ci") || under(name, ".github") {
			texts[name] = m.read(t, name)
		}
	}
	for _, f := range m.files {
		var comments strings.Builder
		for _, g := range f.ast.Comments {
			comments.WriteString(g.Text())
		}
		texts[f.name] = comments.String()
		names := funcs[f.dir]
		for _, d := range f.ast.Decls {
			if fn, ok := d.(*ast.FuncDecl); ok && f.test {
				names = append(names, fn.Name.Name)
			}
		}
		funcs[f.dir] = names
	}
	for name, text := range texts {
		text = strings.NewReplacer(`\|`, "|", "\\\n", "").Replace(text) // in a table, and in a script
		for command := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == '\n' || r == '`' }) {
			has := func(part string) bool { return strings.Contains(command, part) }
			if has("./") && (under(name, ".ci") || goCommand.MatchString(command)) ||
				slices.ContainsFunc([]string{"-run ", "-skip ", "-bench ", "-fuzz "}, has) {
				checkCommand(t, name, command, funcs)
			}
		}
	}
}

// checkCommand checks the packages of a command, and each alternative of its
// patterns. If the command names no folder, a test in any folder will do.
func checkCommand(t *testing.T, file, command string, funcs map[string][]string) {
	t.Helper()
	var wd string
	if cd := workingDir.FindStringSubmatch(command); cd != nil {
		wd = cd[1]
	}
	args := command
	if at := goCommand.FindStringIndex(command); at != nil {
		args = command[at[1]:]
	}
	var packages, names []string
	for arg := range strings.FieldsFuncSeq(args, func(r rune) bool { return strings.ContainsRune(" \t()", r) }) {
		if packageArg.MatchString(arg) && !placeholder.MatchString(arg) {
			packages = append(packages, expand(arg, "{", ",", "}")...)
		}
	}
	if len(packages) == 0 {
		packages = []string{"./..."}
	}
	for _, p := range packages {
		pattern := strings.NewReplacer("...", ".*", ".", `\.`).Replace(path.Join(wd, p))
		dirs, found := regexp.MustCompile("^"+pattern+"$"), false
		for dir := range funcs {
			if dirs.MatchString(dir) || dirs.MatchString(dir+"/") {
				names, found = append(names, funcs[dir]...), true
			}
		}
		if !found {
			t.Errorf("%s: %s is no package, in %q", file, p, command)
		}
	}
	for _, filter := range testFilter.FindAllStringSubmatch(command, -1) {
		kind := map[string]string{"run": "Test", "skip": "Test", "bench": "Benchmark", "fuzz": "Fuzz"}[filter[1]]
		top, _, _ := strings.Cut(strings.Trim(filter[2], "'"), "/")
		for _, grouped := range expand(top, "(", "|", ")") {
			for pattern := range strings.SplitSeq(grouped, "|") {
				matches := regexp.MustCompile(pattern).MatchString
				if !placeholder.MatchString(pattern) &&
					!slices.ContainsFunc(names, func(n string) bool { return strings.HasPrefix(n, kind) && matches(n) }) {
					t.Errorf("%s: -%s %s matches nothing, in %q", file, filter[1], pattern, command)
				}
			}
		}
	}
}

// expand returns s once for each alternative in its first group.
func expand(s, open, separator, end string) (list []string) {
	before, rest, _ := strings.Cut(s, open)
	group, after, _ := strings.Cut(rest, end)
	for alternative := range strings.SplitSeq(group, separator) {
		list = append(list, before+alternative+after)
	}
	return list
}
