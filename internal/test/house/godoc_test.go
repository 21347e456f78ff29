// SPDX-License-Identifier: Apache-2.0

package house

import (
	"go/ast"
	"go/doc"
	"go/types"
	"path"
	"slices"
	"strings"
	"testing"
)

// godoc returns what go doc shows of the package in dir.
func godoc(t *testing.T, m *module, dir string) *doc.Package {
	t.Helper()
	var files []*ast.File
	for _, f := range m.files {
		if f.dir == dir && !f.test {
			files = append(files, reparse(t, m, f)) // package doc removes what is not exported
		}
	}
	p, err := doc.NewFromFiles(m.fset, files, path.Join(m.path, dir), doc.PreserveAST)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// go doc shows no method or field of an alias whose type is internal. So the
// alias's comment lists them in a code block, as the API listing writes them.
func TestAliasesListTheirMethods(t *testing.T) {
	m := source(t)
	aliases := 0
	for _, dir := range m.packages() {
		if !public(m, dir) {
			continue
		}
		p := godoc(t, m, dir)
		var pkg *types.Package
		for _, ty := range p.Types {
			if !ty.Decl.Specs[0].(*ast.TypeSpec).Assign.IsValid() {
				continue
			}
			if pkg == nil {
				var err error
				if pkg, err = m.importer(t, "./"+dir).Import(p.ImportPath); err != nil {
					t.Fatal(err)
				}
			}
			alias := pkg.Scope().Lookup(ty.Name).(*types.TypeName)
			named, ok := types.Unalias(alias.Type()).(*types.Named)
			if !ok || named.Obj().Pkg() == nil || !strings.Contains(named.Obj().Pkg().Path(), "/internal/") {
				continue
			}
			aliases++
			var listing strings.Builder
			writeType(&listing, alias, (*types.Package).Name)
			if got, want := codeLines(ty.Doc), codeLines(listing.String()); !slices.Equal(got, want) {
				t.Errorf("%s: the comment of %s lists %q, but the type has %q", m.at(ty.Decl), ty.Name, got, want)
			}
		}
	}
	if aliases == 0 {
		t.Error("found no alias, not even zk.Zxid")
	}
}

// codeLines returns the indented lines of text, sorted and without comments.
func codeLines(text string) (lines []string) {
	for line := range strings.Lines(text) {
		code, _, _ := strings.Cut(line, "//")
		code = strings.Join(strings.Fields(code), " ")
		if code != "" && line[0] == '\t' {
			lines = append(lines, code)
		}
	}
	slices.Sort(lines)
	return lines
}
