// SPDX-License-Identifier: Apache-2.0

package manual

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/zk/zk/internal/test/testkit"
	"github.com/zk/zk/internal/test/testsize"
)

// deployBlock returns the first code block of docs/deploy.md in a language.
func deployBlock(t *testing.T, language string) string {
	t.Helper()
	for _, b := range blocks(t) {
		if b.page == "docs/deploy.md" && b.language == language {
			return b.text
		}
	}
	t.Fatalf("docs/deploy.md has no %s block", language)
	return ""
}

// unitSetting returns the value of a key in a unit, or "".
func unitSetting(unit, key string) string {
	_, rest, _ := strings.Cut(unit, "\n"+key+"=")
	value, _, _ := strings.Cut(rest, "\n")
	return value
}

func TestSystemdAcceptsUnit(t *testing.T) {
	analyze, err := exec.LookPath("systemd-analyze")
	if err != nil && (runtime.GOOS != "linux" || !testsize.Long()) {
		t.Skip(err)
	}
	testkit.Need(t, err)
	unit := deployBlock(t, "ini")
	unit = strings.Replace(unit, unitSetting(unit, "ExecStart"), analyze, 1) // the program must exist
	file := filepath.Join(t.TempDir(), "app.service")
	must(t, os.WriteFile(file, []byte(unit), 0o644))
	// A wrong key or value causes only a warning, which names the unit.
	out, err := exec.Command(analyze, "verify", file).CombinedOutput()
	if err != nil || strings.Contains(string(out), "app.service") {
		t.Errorf("got %v and %q, want no complaint about the unit", err, out)
	}
}

func TestUnitSuitsProgram(t *testing.T) {
	unit, program := deployBlock(t, "ini"), deployBlock(t, "go")
	if after := strings.Fields(unitSetting(unit, "After")); !slices.Contains(after, "network.target") {
		t.Errorf("After is %q, want network.target, so that Shutdown has a network", after)
	}
	// By default, systemd allows five starts in 10 s.
	if pause, err := strconv.Atoi(unitSetting(unit, "RestartSec")); pause <= 10/5 {
		t.Errorf("RestartSec is %d, %v, want more than 2", pause, err)
	}
	if dir := "/var/lib/" + unitSetting(unit, "StateDirectory") + "/"; !strings.Contains(program, `Dir: "`+dir) {
		t.Errorf("the program's Dir is not in the unit's %s", dir)
	}
	grace, err := strconv.Atoi(regexp.MustCompile(`(\d+)\*time.Second`).FindStringSubmatch(program)[1])
	must(t, err)
	if timeout, err := strconv.Atoi(unitSetting(unit, "TimeoutStopSec")); timeout <= grace {
		t.Errorf("TimeoutStopSec is %d, %v, want more than the %d s of Shutdown", timeout, err, grace)
	}
}
