// SPDX-License-Identifier: Apache-2.0

package hostmemory

import (
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"
)

// limitFiles returns the files that may hold a memory limit of this process: those of its
// cgroup, and of each ancestor that it can see.
func limitFiles(root fs.FS) (files []string) {
	group, v1 := memoryGroup(text(root, "proc/self/cgroup"))
	top, dir := findGroup(text(root, "proc/self/mountinfo"), group, v1)
	if dir == "" {
		return nil
	}
	name := "memory.max"
	if v1 {
		// A container sees no ancestors, such as its task on ECS. Only memory.stat has their limit.
		name, files = "memory.limit_in_bytes", []string{path.Join(dir, "memory.stat")[1:]}
	}
	for ; ; dir = path.Dir(dir) {
		files = append(files, path.Join(dir, name)[1:])
		if len(dir) <= len(top) {
			return files
		}
	}
}

// memoryGroup returns the cgroup that accounts for the process's memory. A host may have
// both versions, and then v2 has only the controllers that v1 lacks.
func memoryGroup(cgroups string) (group string, v1 bool) {
	for line := range strings.SplitSeq(cgroups, "\n") {
		switch f := strings.SplitN(line, ":", 3); { // the hierarchy, its controllers, and the group
		case len(f) < 3:
		case listsMemory(f[1]):
			return f[2], true
		case f[1] == "":
			group = f[2]
		}
	}
	return group, false
}

// findGroup returns the directory of a group, and the mount point at or above it. Both are
// absolute, or empty if no mount shows the group.
func findGroup(mounts, group string, v1 bool) (top, dir string) {
	if !path.IsAbs(group) || path.Clean(group) != group { // it is outside the process's cgroup namespace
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

// unescape decodes a path in mountinfo. systemd's names of groups have backslashes.
var unescape = strings.NewReplacer(`\040`, " ", `\134`, `\`).Replace

func listsMemory(list string) bool { return slices.Contains(strings.Split(list, ","), "memory") }

// cgroupLimit returns the smallest limit in the files, or maxLimit. It skips all that is
// no limit, such as the word "max" and the other lines of memory.stat.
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

// text returns a file's content. One that cannot be read sets no limit, so it counts as empty.
func text(root fs.FS, file string) string {
	data, err := fs.ReadFile(root, file)
	if err != nil {
		return ""
	}
	return string(data)
}
