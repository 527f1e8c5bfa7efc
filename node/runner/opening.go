package runner

import (
	"path/filepath"
	"slices"
	"strings"

	"github.com/zeebo/xxh3"

	"weir/consensus"
)

// This file is pure: it tells by what the log knows the file of a sink.

// output is the file of a role's sink. Its path is absolute. dir is that of the pipeline file, or "".
type output struct{ role, path, dir string }

func (o output) hash(path string) uint64 { return xxh3.HashString(o.role + " " + path) }

// relative returns the path as it stays when the directory moves.
func (o output) relative() string {
	if rest, err := filepath.Rel(o.dir, o.path); err == nil {
		return rest
	}
	return o.path
}

// opening returns what the log lacks of the file, if anything. File is the hash of its absolute path, which each release looks for, and By
// that of its relative path. Releases up to 0.4.0 have noted a random By, so such a file gets a second Opening.
func (o output) opening(p consensus.Pipeline) (_ consensus.Opening, lacks bool) {
	ours := consensus.Opening{File: o.hash(o.path), By: o.hash(o.relative())}
	if _, noted := p.OpenedBy(ours.File); !noted {
		return ours, true
	}
	ours.File = ours.By
	return ours, !o.hasBy(p) && filepath.IsLocal(o.relative())
}

func (o output) hasBy(p consensus.Pipeline) bool {
	by := o.hash(o.relative())
	return slices.ContainsFunc(p.Opened, func(other consensus.Opening) bool { return other.By == by })
}

// opened reports whether this run of the pipeline has opened the file, here or before its directory moved. If an older release has opened
// it, only the paths in the names of partitions tell where that may have been.
func (o output) opened(p consensus.Pipeline) bool {
	if _, noted := p.OpenedBy(o.hash(o.path)); noted || o.hasBy(p) {
		return true
	}
	tried := make(map[string]bool)
	for _, c := range p.Claims {
		dir, _, _ := strings.Cut(readingOf(c).Partition, " /")
		for ; filepath.IsAbs(dir) && !tried[dir]; dir = filepath.Dir(dir) {
			tried[dir] = true
			if _, noted := p.OpenedBy(o.hash(filepath.Join(dir, o.relative()))); noted && !strings.HasPrefix(dir+"/", o.dir+"/") {
				return true
			}
		}
	}
	return false
}
