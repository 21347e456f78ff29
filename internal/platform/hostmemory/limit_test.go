// SPDX-License-Identifier: Apache-2.0

package hostmemory

import (
	"io/fs"
	"math"
	"runtime"
	"runtime/debug"
	"testing"
	"testing/fstest"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const (
	mountV2     = "30 25 0:26 / /cg rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n"
	mountV1     = "39 36 0:35 / /cg/cpu rw - cgroup cgroup rw,cpu\n40 36 0:36 / /cg/memory rw - cgroup cgroup rw,memory\n"
	noLimitInV1 = "9223372036854771712\n"
)

var defaults = settings{goLimit: math.MaxInt64, gogc: 100}

// host returns the files of a process. more has names and contents in turn.
func host(cgroups, mounts string, more ...string) fstest.MapFS {
	files := fstest.MapFS{"proc/self/cgroup": {Data: []byte(cgroups)}, "proc/self/mountinfo": {Data: []byte(mounts)}}
	for i := 0; i < len(more); i += 2 {
		files[more[i]] = &fstest.MapFile{Data: []byte(more[i+1])}
	}
	return files
}

func TestCgroupLimitIsFound(t *testing.T) {
	for name, c := range map[string]struct {
		files fstest.MapFS
		want  int64
	}{
		"no cgroups":      {fstest.MapFS{}, 0},
		"v2, a container": {host("0::/\n", mountV2, "cg/memory.max", "500\n"), 500},
		"v2, no limit":    {host("0::/\n", mountV2, "cg/memory.max", "max\n"), 0},
		"v2, an ancestor is smaller": {host("0::/a/b/c\n", mountV2,
			"cg/a/b/c/memory.max", "900\n", "cg/a/b/memory.max", "max\n", "cg/a/memory.max", "500\n",
			"cg/other/memory.max", "1\n", "memory.max", "1\n"), 500},
		"v2, outside the namespace": {host("0::/../a\n", mountV2, "cg/memory.max", "500\n"), 0},
		"v2, a colon in the name":   {host("0::/a:b\n", mountV2, "cg/a:b/memory.max", "500\n"), 500},
		"v1 beside v2": {host("0::/\n4:memory:/a\n1:cpu:/b\n", mountV1+mountV2,
			"cg/memory/a/memory.limit_in_bytes", "500\n", "cg/memory/memory.limit_in_bytes", noLimitInV1), 500},
		"v1, no limit": {host("4:memory:/\n", mountV1, "cg/memory/memory.limit_in_bytes", noLimitInV1,
			"cg/memory/memory.stat", "rss 7\nhierarchical_memory_limit "+noLimitInV1), 0},
		"v1, only its own group is mounted": {host(`4:cpu,memory:/a\x2db`,
			`40 36 0:36 /a\134x2db /c\040g ro - cgroup cgroup rw,cpu,memory`, "c g/memory.limit_in_bytes", "500\n"), 500},
		"v1, a hidden ancestor": {host("4:memory:/task/a\n", "40 36 0:36 /task/a /cg ro - cgroup cgroup rw,memory\n",
			"cg/memory.limit_in_bytes", noLimitInV1, "cg/memory.stat", "rss 7\nhierarchical_memory_limit 500\n"), 500},
		"v1, another group is mounted": {host("4:memory:/ab\n", "40 36 0:36 /a /cg ro - cgroup cgroup rw,memory\n",
			"cg/memory.limit_in_bytes", "500\n"), 0},
	} {
		if got := read(c.files, limitFiles(c.files), defaults); got.Bytes != c.want {
			t.Errorf("%s: %+v, want %d bytes", name, got, c.want)
		}
	}
}

func TestGoLimitCountsOnlyWithoutACgroupLimit(t *testing.T) {
	for limit, want := range map[string]Limit{"max": {100, "GOMEMLIMIT", Soft, 0, 900}, "500": {500, "its cgroup's limit", Cgroup, 0, 0}} {
		files := host("0::/\n", mountV2, "cg/memory.max", limit)
		if got := read(files, limitFiles(files), settings{100, 100, 900}); got != want {
			t.Errorf("with a memory.max of %s: %+v, want %+v", limit, got, want)
		}
	}
}

func TestSourceSaysThatGoHasNoLimit(t *testing.T) {
	files := host("0::/\n", mountV2, "cg/memory.max", "500")
	want := Limit{500, "GOMEMLIMIT is not set, and its cgroup's limit", Cgroup, 100, 0}
	if got := read(files, limitFiles(files), defaults); got != want {
		t.Errorf("%+v, want %+v", got, want)
	}
}

func TestMachineCountsWithoutAnotherLimit(t *testing.T) {
	files := host("0::/\n", mountV2, "cg/memory.max", "max")
	for gogc, live := range map[int64]int64{100: 450, 400: 450, 50: 600, -1: 900} {
		got := read(files, limitFiles(files), settings{math.MaxInt64, gogc, 900})
		if got.Bytes != 900 || got.Kind != Machine || got.Live(900) != live {
			t.Errorf("with a GOGC of %d: %+v, want the machine's 900 bytes, and %d in use", gogc, got, live)
		}
	}
}

func TestLinuxAlwaysHasALimitAndKnowsGOGC(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("the machine counts only on Linux")
	}
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(math.MaxInt64))
	defer debug.SetGCPercent(debug.SetGCPercent(100))
	for gogc, want := range map[int]int64{25: 25, -1: 0} {
		debug.SetGCPercent(gogc)
		if got := Read(); got.Bytes <= 0 || got.Garbage != want {
			t.Errorf("with a GOGC of %d: %+v, want a limit with %d %% of garbage", gogc, got, want)
		}
	}
}

func FuzzCgroupFiles(f *testing.F) {
	f.Add("0::/a/b\n", mountV2, "500\n")
	f.Add("4:memory:/\n", mountV1, "hierarchical_memory_limit -1\n")
	f.Add("0::/a\n", "1 1 0:1 / / rw - cgroup2 none rw", "max")
	f.Fuzz(func(t *testing.T, cgroups, mounts, content string) {
		files := host(cgroups, mounts)
		names := limitFiles(files)
		for _, name := range names {
			if fs.ValidPath(name) {
				files[name] = &fstest.MapFile{Data: []byte(content)}
			}
		}
		if got := read(files, names, defaults); got != (Limit{}) && (got.Bytes <= 0 || got.Bytes >= maxLimit) {
			t.Errorf("%+v, want no limit or a real one", got)
		}
	})
}
