// SPDX-License-Identifier: Apache-2.0

package main

import (
	"os"
	"strings"
	"testing"

	"go.uber.org/goleak"
)

// The second program in README.md is this one. TestReadmeJobFailsOver in
// internal/manual runs three instances of it.
func TestReadmeShowsThisProgram(t *testing.T) {
	readme, err := os.ReadFile("../../README.md")
	if err != nil {
		t.Fatal(err)
	}
	source, err := os.ReadFile("main.go")
	if err != nil {
		t.Fatal(err)
	}
	_, got, _ := strings.Cut(string(readme), "\n## Run three instances\n")
	_, got, _ = strings.Cut(got, "```go\npackage main\n")
	got, _, _ = strings.Cut(got, "```\n")
	_, want, _ := strings.Cut(string(source), "\npackage main\n")
	if got != want || want == "" {
		t.Errorf("README.md shows\n%s\nwant the program in main.go:\n%s", got, want)
	}
}

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }
