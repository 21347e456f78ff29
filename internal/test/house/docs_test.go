// SPDX-License-Identifier: Apache-2.0

package house

import (
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode"

	"github.com/zk/zk/internal/test/testkit"
)

var (
	docLink  = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	docPath  = regexp.MustCompile(`\bdocs/[\w/-]+\.md\b`)
	docFence = regexp.MustCompile("(?ms)^```.*?^```$")
	heading  = regexp.MustCompile(`(?m)^#{1,6} +(.*)$`)
	codeLine = regexp.MustCompile(`(?m)^Code: .*(?:\n.+)*`) // to the end of its paragraph
	codeSpan = regexp.MustCompile("`([^`]+)`")
)

// docs are the Markdown files of the repository.
func docs(m *module) []string {
	var list []string
	for _, name := range m.texts {
		if path.Ext(name) == ".md" {
			list = append(list, name)
		}
	}
	return list
}

// anchors are what links into a Markdown file can name, as GitHub makes them of its headings.
func anchors(text string) map[string]bool {
	list := map[string]bool{}
	for _, h := range heading.FindAllStringSubmatch(docFence.ReplaceAllString(text, ""), -1) {
		var b strings.Builder
		for _, r := range strings.ToLower(strings.TrimSpace(h[1])) {
			switch {
			case r == ' ':
				b.WriteByte('-')
			case r == '-' || r == '_' || unicode.IsLetter(r) || unicode.IsDigit(r):
				b.WriteRune(r)
			}
		}
		list[b.String()] = true
	}
	return list
}

// A link within the repository leads somewhere.
func TestDocsLinks(t *testing.T) {
	m := source(t)
	for _, name := range docs(m) {
		text := m.read(t, name)
		for _, l := range docLink.FindAllStringSubmatch(docFence.ReplaceAllString(text, ""), -1) {
			target, anchor, _ := strings.Cut(l[1], "#")
			if strings.Contains(target, ":") {
				continue // elsewhere
			}
			file := name
			if target != "" {
				file = path.Join(path.Dir(name), target)
				if _, err := os.Stat(filepath.Join(m.root, filepath.FromSlash(file))); err != nil {
					if !testkit.IsDownload(m.root) { // which lacks the files of the nested modules
						t.Errorf("%s: %s is not there", name, l[1])
					}
					continue
				}
			}
			if anchor != "" && !anchors(m.read(t, file))[anchor] {
				t.Errorf("%s: %s has no heading for #%s", name, file, anchor)
			}
		}
	}
}

// releasedPages are the files that releases name to their users, in messages
// and in alerts.yml, and those that GitHub or a user's setup looks for.
var releasedPages = []string{
	"README.md", "docs/CONTRIBUTING.md", "docs/SECURITY.md", "docs/admin.md", "docs/alerts.yml",
	"docs/grafana.json", "docs/monitoring.md", "docs/recipes.md", "docs/zkctl.md",
}

func TestDocsKeepReleasedPages(t *testing.T) {
	m := source(t)
	for _, name := range releasedPages {
		if !slices.Contains(m.texts, name) {
			t.Errorf("%s is gone, want the page or a link to its new place", name)
		}
	}
}

// A page that a comment or a message names exists.
func TestDocsNamedInCodeExist(t *testing.T) {
	m := source(t)
	for _, f := range m.files {
		for _, name := range docPath.FindAllString(string(f.src), -1) {
			if !slices.Contains(m.texts, name) {
				t.Errorf("%s names %s, want a page that exists", f.name, name)
			}
		}
	}
}

// A test that a page names exists.
func TestDocsNameTestsThatExist(t *testing.T) {
	m := source(t)
	var code strings.Builder
	for _, f := range m.files {
		if f.test {
			code.Write(f.src)
		}
	}
	named := regexp.MustCompile("`(Test[A-Z]\\w+)`")
	for _, name := range docs(m) {
		if testkit.IsDownload(m.root) && !under(path.Dir(name), "docs/internals/spec") {
			continue // it may name the tests of a nested module, which a download lacks
		}
		for _, test := range named.FindAllStringSubmatch(m.read(t, name), -1) {
			if !strings.Contains(code.String(), "func "+test[1]+"(") {
				t.Errorf("%s names %s, want a test that exists", name, test[1])
			}
		}
	}
}

// The files and folders in a "Code:" line exist. A name without a slash is in the folder of the name before it.
func TestDocsNameFilesThatExist(t *testing.T) {
	m := source(t)
	if testkit.IsDownload(m.root) {
		t.Skip("SKIPPED: a download lacks the files of the nested modules")
	}
	if !codeLine.MatchString(m.read(t, designFile)) {
		t.Errorf("%s has no line that matches %s, want some for this test to check", designFile, codeLine)
	}
	for _, name := range docs(m) {
		for _, line := range codeLine.FindAllString(m.read(t, name), -1) {
			before := "."
			for _, span := range codeSpan.FindAllStringSubmatch(line, -1) {
				file := span[1]
				if !strings.Contains(file, "/") {
					file = path.Join(path.Dir(before), file)
				}
				if _, err := os.Stat(filepath.Join(m.root, filepath.FromSlash(file))); err != nil {
					t.Errorf("%s names %s after Code:, want a file or a folder that exists", name, file)
				}
				before = file
			}
		}
	}
}
