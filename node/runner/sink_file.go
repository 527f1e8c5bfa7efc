package runner

import (
	"path/filepath"
	"slices"
	"strings"

	"github.com/zeebo/xxh3"

	"weir/consensus"
)

// A file sink must empty its file when a pipeline starts from scratch, and append to it after a restart. To tell the
// two apart, the Raft log has an entry, a consensus.Opening, for each file that the pipeline has opened. This file
// computes and looks up those entries. It is pure.
//
// An entry identifies its file by two hashes. Opening.File covers the absolute path, and is what every release looks
// for. Opening.By covers the relative path, and so still matches after the directory is moved.

// sinkFile identifies the output file of a role. path is absolute. dir is the directory of the pipeline file, or "".
type sinkFile struct{ role, path, dir string }

func (f sinkFile) hash(path string) uint64 { return xxh3.HashString(f.role + " " + path) }

// relativePath returns the path relative to dir, which stays the same when the directory is moved.
func (f sinkFile) relativePath() string {
	if rel, err := filepath.Rel(f.dir, f.path); err == nil {
		return rel
	}
	return f.path
}

// missingOpening returns the entry that the log still needs for the file, if any. Releases up to 0.4.0 stored a random
// number in By, so a file that they opened gets a second entry, with the hash of the relative path in both fields.
func (f sinkFile) missingOpening(p consensus.Pipeline) (_ consensus.Opening, missing bool) {
	ours := consensus.Opening{File: f.hash(f.path), By: f.hash(f.relativePath())}
	if _, logged := p.OpenedBy(ours.File); !logged { // looks up the entry by its File
		return ours, true
	}
	ours.File = ours.By
	return ours, !f.hasRelativeEntry(p) && filepath.IsLocal(f.relativePath())
}

// hasRelativeEntry reports whether the log has an entry for the file's relative path.
func (f sinkFile) hasRelativeEntry(p consensus.Pipeline) bool {
	by := f.hash(f.relativePath())
	return slices.ContainsFunc(p.Opened, func(other consensus.Opening) bool { return other.By == by })
}

// wasOpened reports whether this run of the pipeline has opened the file, either at its present path or before its
// directory was moved. If a release up to 0.4.0 opened it, the log has only the hash of the old absolute path. The names
// of a file tap's partitions contain the old paths of its input, so wasOpened tries each of their parent directories as
// the old directory.
func (f sinkFile) wasOpened(p consensus.Pipeline) bool {
	if _, logged := p.OpenedBy(f.hash(f.path)); logged || f.hasRelativeEntry(p) {
		return true
	}
	tried := make(map[string]bool)
	for _, c := range p.Claims {
		// A partition's name may list several absolute paths, separated by spaces. Take the first.
		dir, _, _ := strings.Cut(progressOfClaim(c).Partition, " /")
		for ; filepath.IsAbs(dir) && !tried[dir]; dir = filepath.Dir(dir) {
			tried[dir] = true
			if _, logged := p.OpenedBy(f.hash(filepath.Join(dir, f.relativePath()))); logged && !strings.HasPrefix(dir+"/", f.dir+"/") {
				return true
			}
		}
	}
	return false
}
