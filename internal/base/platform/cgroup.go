package platform

import (
	"io/fs"
	"math"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// MemoryLimit returns the lowest memory limit of this process's cgroup and its ancestors, and whether there is one.
func MemoryLimit() (bytes int64, isLimited bool) { return memoryLimit(os.DirFS("/")) }

// AvailableMemory returns how many bytes this process and its children may use together, or 0 if that is unknown.
var AvailableMemory = sync.OnceValue(func() int64 {
	limit, _ := MemoryLimit()
	return min(limit, physicalMemory())
})

func memoryLimit(root fs.FS) (bytes int64, isLimited bool) {
	const unlimited = math.MaxInt64 / 2 // cgroup v1 has a greater number in place of "max"
	bytes = unlimited
	for _, dir := range cgroupDirs(root, "memory") {
		// Beyond memory.high, the kernel slows the process almost to a halt. The last name is that of cgroup v1.
		for _, name := range []string{"memory.max", "memory.high", "memory.limit_in_bytes"} {
			if limit, _ := strconv.ParseInt(strings.TrimSpace(readSetting(root, dir, name)), 10, 64); limit > 0 {
				bytes = min(bytes, limit)
			}
		}
	}
	return bytes, bytes < unlimited
}

// cgroupDirs returns the directories of this process's cgroup and its ancestors, for one controller.
func cgroupDirs(root fs.FS, controller string) (dirs []string) {
	for line := range strings.Lines(readSetting(root, "proc/self", "cgroup")) {
		parts := strings.SplitN(strings.TrimSpace(line), ":", 3)
		// A line is ID:CONTROLLERS:PATH. Use that of cgroup v2, which lists no controllers, or that of v1's controller.
		if len(parts) < 3 || parts[1] != "" && !slices.Contains(strings.Split(parts[1], ","), controller) {
			continue
		}
		// Walk up to the root cgroup, which is its own parent.
		for cgroup, child := path.Join("/", parts[2]), ""; cgroup != child; cgroup, child = path.Dir(cgroup), cgroup {
			dirs = append(dirs, path.Join("sys/fs/cgroup", parts[1], cgroup))
		}
	}
	return dirs
}

// readSetting returns the text of a file. A missing file is empty, and so sets no limit.
func readSetting(root fs.FS, dir, name string) string {
	text, _ := fs.ReadFile(root, path.Join(dir, name))
	return string(text)
}
