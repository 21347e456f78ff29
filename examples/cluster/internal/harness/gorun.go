// SPDX-License-Identifier: Apache-2.0

package harness

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// goRunEnded returns a channel that is closed when the "go run" command that
// started this program exits. The program needs to watch for this because
// SIGTERM ends "go run" without being forwarded. The channel is nil if the
// program was started in any other way.
func goRunEnded(ctx context.Context) <-chan struct{} {
	if !underGoRun() {
		return nil
	}
	ended := make(chan struct{})
	go func() {
		tick := time.NewTicker(100 * time.Millisecond)
		defer tick.Stop()
		for parent := os.Getppid(); os.Getppid() == parent; {
			select {
			case <-tick.C:
			case <-ctx.Done():
				return
			}
		}
		close(ended)
	}()
	return ended
}

// underGoRun reports whether "go run" started this program, judging by the
// executable's path. A fresh build has a path like
// go-build123/b001/exe/cluster, and a cached one has a path like
// 08/0853...-d/cluster.
func underGoRun() bool {
	executable, err := os.Executable()
	return err == nil && builtByGoRun(executable)
}

func builtByGoRun(executable string) bool {
	dir := filepath.Dir(executable)
	name, up := filepath.Base(dir), filepath.Base(filepath.Dir(dir))
	if name == "exe" {
		return strings.HasPrefix(filepath.Base(filepath.Dir(filepath.Dir(dir))), "go-build")
	}
	return len(up) == 2 && strings.HasPrefix(name, up) && strings.HasSuffix(name, "-d")
}
