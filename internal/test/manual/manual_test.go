// SPDX-License-Identifier: Apache-2.0

package manual

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
	"testing"

	"github.com/zk/zk/internal/test/testkit"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) {
	debug.SetGCPercent(400) // ensembles are small and make much garbage
	goleak.VerifyTestMain(m)
}

// ownNet is the prefix of this process's loopback addresses, so that another
// run does not collide with it. Parallel tests differ in the last byte or the
// port.
var ownNet = fmt.Sprintf("127.%d.%d.", 1+os.Getpid()>>8%250, os.Getpid()%256)

var must = testkit.Must

// elsewhere names the tests for the blocks that this package does not contain
// verbatim, by page and language, or by their first line.
var elsewhere = map[string]string{
	"docs/recipes.md go":                       "TestCookbook of recipes",
	"docs/locks.md go":                         "TestCookbook of recipes",
	"docs/config.md go":                        "TestCookbook of recipes",
	"docs/tutorial.md sh":                      "TestTutorialCommandsWork, TestInstallInstructionsWork",
	"docs/cron.md go":                          "TestCookbook of recipes",
	"docs/cron.md golang":                      "TestPagesAreRun of internal/test/e2e",
	"docs/monitoring.md golang":                "TestPagesAreRun of internal/test/e2e",
	"docs/queues.md go":                        "TestCookbook of recipes",
	"docs/tenants.md go":                       "TestCookbook of recipes",
	"docs/shards.md go":                        "TestCookbook of recipes",
	"docs/zookeeper/from-curator.md go":        "TestCookbook of recipes",
	"docs/from-etcd.md go":                     "TestCookbook of recipes",
	"docs/zookeeper/from-curator.md java":      "TestGuidesCodeForOtherSystemsRuns of bench",
	"docs/from-etcd.md golang":                 "TestGuidesCodeForOtherSystemsRuns of bench",
	"docs/zookeeper/client-bindings.md java":   "TestBindingsGuideRuns of internal/test/e2e",
	"docs/zookeeper/client-bindings.md c":      "TestBindingsGuideRuns of internal/test/e2e",
	"docs/zookeeper/client-bindings.md python": "TestBindingsGuideRuns of internal/test/e2e",
	"docs/zookeeper/client-bindings.md perl":   "TestBindingsGuideRuns of internal/test/e2e",
	"docs/zookeeper/client-bindings.md js":     "TestBindingsGuideRuns of internal/test/e2e",
	"docs/zookeeper/client-bindings.md go":     "TestBindingsGuideRuns of internal/test/e2e",
	"docs/zkctl.md console":                    "TestDocumentedOutputMatches of cmd/zkctl/internal/cli",
	"docs/troubleshooting.md sh":               "TestBuildsWithSerfAndMemberlist of internal/test/e2e",
	"docs/recovery.md sh":                      "TestRestoreCommandsUndoAChange",
	"docs/admin.md sh":                         "TestCurlCommandsSucceed",
	"docs/deploy.md ini":                       "TestSystemdAcceptsUnit, TestUnitSuitsProgram",
	"docs/kubernetes.md sh":                    "TestReleaseThatCrashesInEveryPodIsRolledBack of internal/test/sim/kubernetes",
	"docs/kubernetes.md yaml":                  "TestKubernetesPageShowsTheFiles",
	"README.md sh":                             "TestInstallInstructionsWork; the others are what CI runs",
	"docs/internals/contributing.md sh":        "they are what CI runs",
	"docs/internals/testing.md sh":             "they repeat other tests",

	"registry.MustRegister(zkprom.New(&admin.Handler{Member: m}))": "TestCollectorMatchesMetricsPage of internal/test/e2e",
	"go install github.com/zk/zk/cmd/zkctl@latest":      "TestInstallInstructionsWork",
}

// block is a fenced code block.
type block struct{ page, language, text string }

func blocks(t *testing.T) (list []block) {
	t.Helper()
	pages, err := filepath.Glob("../../../docs/*.md")
	must(t, err)
	inFolders, err := filepath.Glob("../../../docs/*/*.md")
	must(t, err)
	for _, name := range slices.Concat(pages, inFolders, []string{"../../../README.md"}) {
		text, err := os.ReadFile(name)
		must(t, err)
		page := strings.TrimPrefix(filepath.ToSlash(name), "../../../")
		for _, b := range regexp.MustCompile("(?ms)^```(\\w*)\n(.*?)^```$").FindAllStringSubmatch(string(text), -1) {
			list = append(list, block{page, b[1], b[2]})
		}
	}
	return list
}

// lines is code without its indentation.
func lines(code string) string {
	return regexp.MustCompile(`(?m)^\s+`).ReplaceAllString(code, "")
}

// codeOf returns the lines of the files that match pattern.
func codeOf(t *testing.T, pattern string) string {
	t.Helper()
	sources, err := filepath.Glob(pattern)
	must(t, err)
	var code strings.Builder
	for _, name := range sources {
		text, err := os.ReadFile(name)
		must(t, err)
		code.WriteString(lines(string(text)))
	}
	return code.String()
}

// A test runs every code block of the guides. By default the block appears
// verbatim in this package, or in an example that is tested.
func TestPagesAreRun(t *testing.T) {
	code := codeOf(t, "*_test.go") + codeOf(t, "../../../examples/lock/main.go") + codeOf(t, "../../../examples/primitives/*.go") +
		codeOf(t, "testdata/batch/main.go")
	adapters := codeOf(t, "../../../integrations/*/example_test.go") + codeOf(t, "../../../integrations/*/*/example_test.go")
	for _, b := range blocks(t) {
		first, _, _ := strings.Cut(b.text, "\n")
		switch {
		case b.language == "": // a drawing
		case elsewhere[b.page+" "+b.language] != "" || elsewhere[first] != "":
		case strings.HasPrefix(first, "zkctl serve"): // TestServeCommandsStart
		case b.language != "go":
			t.Errorf("%s: no test runs this %s:\n%s", b.page, b.language, b.text)
		case strings.HasPrefix(b.text, "package main\n"): // see programs_test.go and tutorial_test.go
		case b.page == "docs/integrations.md" || b.page == "docs/sql.md":
			if !strings.Contains(adapters, lines(b.text)) && !testkit.IsDownload("../../..") {
				t.Errorf("%s: no example_test.go below integrations has\n%s", b.page, b.text)
			}
		case !strings.Contains(code, lines(b.text)):
			t.Errorf("%s: no test of this package has\n%s", b.page, b.text)
		}
	}
}
