// SPDX-License-Identifier: Apache-2.0

//go:build unix

package transfer

import (
	"io"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

func TestWriteFileGoesThroughLinksAndPipes(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	write := func(name, text string) error {
		return WriteFile(filepath.Join(dir, name), nil, func(w io.Writer) error {
			_, err := io.WriteString(w, text)
			return err
		})
	}
	must(t, os.Symlink("target", filepath.Join(dir, "link")))
	for _, text := range []string{"creates the target", "replaces it"} {
		must(t, write("link", text))
		if b, err := os.ReadFile(filepath.Join(dir, "target")); string(b) != text {
			t.Errorf("the target has %q, %v, want %q", b, err, text)
		}
	}
	must(t, os.Symlink("loop", filepath.Join(dir, "loop")))
	if write("loop", "") == nil || write(".", "") == nil {
		t.Error("a loop or a directory is written")
	}

	must(t, unix.Mkfifo(filepath.Join(dir, "pipe"), 0o600))
	pipe, err := os.OpenFile(filepath.Join(dir, "pipe"), os.O_RDONLY|unix.O_NONBLOCK, 0)
	must(t, err)
	defer pipe.Close()
	must(t, write("pipe", "through"))
	if b, err := io.ReadAll(pipe); string(b) != "through" {
		t.Errorf("the pipe has %q, %v, want \"through\"", b, err)
	}
}
