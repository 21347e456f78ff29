// SPDX-License-Identifier: Apache-2.0

package hostmemory

import (
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"
)

// limitFiles returns the paths, relative to root, of the files that may contain
// a memory limit for this process. They belong to the process's cgroup, and to
// each ancestor of that cgroup that is visible to the process.
func limitFiles(root fs.FS) (files []string) {
	group, v1 := memoryGroup(text(root, "proc/self/cgroup"))
	top, dir := findGroup(text(root, "proc/self/mountinfo"), group, v1)
	if dir == "" {
		return nil
	}
	name := "memory.max"
	if v1 {
		// A container cannot see its ancestor cgroups, such as that of its task
		// on ECS. In cgroup v1, their limit is visible only in memory.stat.
		name, files = "memory.limit_in_bytes", []string{path.Join(dir, "memory.stat")[1:]}
	}
	for ; ; dir = path.Dir(dir) {
		files = append(files, path.Join(dir, name)[1:])
		if len(dir) <= len(top) {
			return files
		}
	}
}

// memoryGroup parses the contents of /proc/self/cgroup, and returns the cgroup
// that accounts for the process's memory, and whether that is a v1 cgroup. A
// machine may use both cgroup versions. A v1 memory controller takes precedence
// then, because v2 has only the controllers that v1 does not use.
func memoryGroup(cgroups string) (group string, v1 bool) {
	for line := range strings.SplitSeq(cgroups, "\n") {
		switch f := strings.SplitN(line, ":", 3); { // the fields are hierarchy, controllers and group
		case len(f) < 3:
		case listsMemory(f[1]):
			return f[2], true
		case f[1] == "":
			group = f[2]
		}
	}
	return group, false
}

// findGroup locates a cgroup in the file system, given the contents of
// /proc/self/mountinfo. It returns two absolute paths: the mount point through
// which the cgroup is visible, and the cgroup's directory within that mount.
// Both are empty if the cgroup is not visible through any mount.
func findGroup(mounts, group string, v1 bool) (top, dir string) {
	if !path.IsAbs(group) || path.Clean(group) != group { // the group is outside the process's cgroup namespace
		return "", ""
	}
	for line := range strings.SplitSeq(mounts, "\n") {
		left, right, _ := strings.Cut(line, " - ")
		mount, system := strings.Fields(left), strings.Fields(right)
		if len(mount) < 5 || len(system) < 3 {
			continue
		}
		shown, point, kind, options := unescape(mount[3]), unescape(mount[4]), system[0], system[2]
		hasMemory := v1 && kind == "cgroup" && listsMemory(options) || !v1 && kind == "cgroup2"
		below, inside := strings.CutPrefix(group+"/", strings.TrimSuffix(shown, "/")+"/")
		if hasMemory && inside && path.IsAbs(point) {
			top, dir = path.Clean(point), path.Join(point, below) // a later mount may hide an earlier one
		}
	}
	return top, dir
}

// unescape decodes the escaped spaces and backslashes in a path from mountinfo.
// Backslashes occur in the cgroup names that systemd generates.
var unescape = strings.NewReplacer(`\040`, " ", `\134`, `\`).Replace

func listsMemory(list string) bool { return slices.Contains(strings.Split(list, ","), "memory") }

// cgroupLimit returns the smallest memory limit in the given files, or maxLimit
// if they contain none. It skips lines that are not a limit, such as the word
// "max" and the statistics in memory.stat.
func cgroupLimit(root fs.FS, files []string) int64 {
	limit := int64(maxLimit)
	for _, file := range files {
		for line := range strings.SplitSeq(text(root, file), "\n") {
			n, err := strconv.ParseInt(strings.TrimPrefix(line, "hierarchical_memory_limit "), 10, 64)
			if err == nil && n > 0 {
				limit = min(limit, n)
			}
		}
	}
	return limit
}

// text returns the contents of a file, or "" if the file cannot be read. An
// unreadable file is thus treated as setting no limit.
func text(root fs.FS, file string) string {
	data, err := fs.ReadFile(root, file)
	if err != nil {
		return ""
	}
	return string(data)
}
