package kinds

import (
	"cmp"
	"slices"

	"weir/internal/connector"
)

var (
	fileTapDirs    = []connector.NodeDir{connector.ReadHistories, connector.FileTables}
	namingSinkDirs = []connector.NodeDir{connector.FileTables, connector.LegacyOutputNames}
	objectSinkDirs = append(slices.Clone(namingSinkDirs), connector.PendingUploads)
)

// keeps declares where a kind stores files in its node's data directory.
func (r registryRow[C, O, T, Env, Instance]) keeps(dirs ...connector.NodeDir) registryRow[C, O, T, Env, Instance] {
	r.nodeDirs = append([]connector.NodeDir{}, dirs...)
	return r
}

// NodeDirs returns the directories that any kind of tap or sink keeps on its node.
func NodeDirs() (dirs []connector.NodeDir) {
	for _, r := range Taps {
		dirs = append(dirs, r.nodeDirs...)
	}
	for _, r := range Sinks {
		dirs = append(dirs, r.nodeDirs...)
	}
	slices.SortFunc(dirs, func(a, b connector.NodeDir) int { return cmp.Compare(a.Name, b.Name) })
	return slices.Compact(dirs)
}
