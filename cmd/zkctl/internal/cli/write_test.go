// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"fmt"
	"strings"
	"testing"
)

// Together the paths are longer than a request may be.
func TestDeleteAllWithLongPaths(t *testing.T) {
	t.Parallel()
	_, addr := serve(t)
	var export strings.Builder
	export.WriteString(`{"path":"/urls"}` + "\n")
	for i := range 100 {
		fmt.Fprintf(&export, `{"path":"/urls/%d-%s"}`+"\n", i, strings.Repeat("x", 12000))
	}
	if r := zkctl(t, "", "--server", addr, "import", "--yes", saveFile(t, export.String())); r.code != 0 {
		t.Fatalf("import: got %+v, want success", r)
	}
	zkctl(t, "", "--server", addr, "deleteall", "--yes", "/urls").want(t, 0, "")
	zkctl(t, "", "--server", addr, "ls", "/").want(t, 0, "zookeeper\n")
}

func TestCreateExplainsTheEleventhDigit(t *testing.T) {
	t.Parallel()
	_, addr := serve(t, "--dir", t.TempDir())
	zkctl(t, `{"path":"/q","creates":9999999999}`, "--server", addr, "import", "-")
	for _, want := range []string{"/q/9999999999", "ten digits"} {
		if r := zkctl(t, "", "--server", addr, "create", "-s", "/q/"); !strings.Contains(r.out+r.err, want) {
			t.Errorf("got %+v, want %q", r, want)
		}
	}
}
