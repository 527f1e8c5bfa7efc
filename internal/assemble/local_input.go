package assemble

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"weir/internal/base/glob"
	"weir/internal/base/platform"
	"weir/internal/connector/kinds"
	"weir/internal/plan"
	"weir/internal/roleconfig"
)

// localInput returns roleconfig.Role.LocalInput. That is nil except for a tap of files, on a long-running node, whose
// role does not state `shared`.
func (b *roleBuilder) localInput() *roleconfig.LocalInput {
	r := b.plan.File().Roles[b.name]
	t := kinds.TapTraits(r.Tap)
	if !t.Sharable || r.Shared || r.Unshared || b.plan.RunMode().Place != plan.LongRunning {
		return nil
	}
	var dirs []string
	if t.File != "" {
		dirs = append(dirs, filepath.Dir(t.File))
	}
	for _, pattern := range t.Globs {
		dirs = append(dirs, cmp.Or(glob.FixedDir(pattern), "/"))
	}
	return &roleconfig.LocalInput{
		Paths:       fmt.Sprintf("%q %q %q", t.File, t.Globs, t.Exclude),
		Site:        func() string { return describeSite(dirs) },
		IsOnNetwork: func() bool { return slices.ContainsFunc(dirs, isOnNetwork) },
	}
}

// describeSite implements roleconfig.LocalInput.Site. It identifies the directories instead of the files, which rotation
// replaces. The containers of a machine have its boot ID, and see the same device and inode where they share a volume.
func describeSite(dirs []string) string {
	site := platform.BootID()
	if site == "" {
		return ""
	}
	for _, dir := range dirs {
		_, info := nearestExisting(dir)
		if info == nil {
			return ""
		}
		stat := info.Sys().(*syscall.Stat_t)
		site += fmt.Sprintf(" %d:%d", stat.Dev, stat.Ino)
	}
	return site
}

func isOnNetwork(dir string) bool {
	existing, _ := nearestExisting(dir)
	return platform.IsOnNetwork(existing)
}

// nearestExisting returns dir or, while that does not exist, the directory above it in which it would be created.
func nearestExisting(dir string) (string, os.FileInfo) {
	info, err := os.Stat(dir)
	if parent := filepath.Dir(dir); err != nil && parent != dir {
		return nearestExisting(parent)
	}
	return dir, info
}
