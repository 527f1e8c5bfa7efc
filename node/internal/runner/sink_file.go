package runner

import (
	"path/filepath"
	"slices"
	"strings"

	"github.com/zeebo/xxh3"

	"weir/consensus/state"
	"weir/node/internal/taps"
)

// A file sink must empty its file when a pipeline starts from scratch, and append to it after a restart. To tell the
// two apart, the Raft log has an entry, a state.Opening, for each file that the pipeline has opened. This file
// computes and looks up those entries. It is pure.
//
// An entry identifies its file by two hashes. The field File is a hash of the absolute path, which all releases use. The
// field By, despite its name, is a hash of the path relative to the pipeline file's directory. It still matches after that
// directory is moved. Releases up to 0.4.0 stored a random number in By.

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

// missingOpening returns the entry that the log still needs for the file, if any.
func (f sinkFile) missingOpening(p state.Pipeline) (_ state.Opening, missing bool) {
	ours := state.Opening{File: f.hash(f.path), By: f.hash(f.relativePath())}
	if _, logged := p.OpenedBy(ours.File); !logged { // looks up the entry by its File
		return ours, true
	}
	// The log has an entry for the absolute path, but if an old release wrote it, its By is useless. The file then needs a
	// second entry for its relative path, provided that it lies within f.dir and so would move with it. That entry has the
	// same hash in both fields, since an entry with the absolute hash exists already.
	ours.File = ours.By
	return ours, !f.hasRelativeEntry(p) && filepath.IsLocal(f.relativePath())
}

// hasRelativeEntry reports whether the log has an entry for the file's relative path.
func (f sinkFile) hasRelativeEntry(p state.Pipeline) bool {
	by := f.hash(f.relativePath())
	return slices.ContainsFunc(p.Opened, func(other state.Opening) bool { return other.By == by })
}

// wasOpened reports whether this run of the pipeline has opened the file, either at its present path or before its
// directory was moved.
func (f sinkFile) wasOpened(p state.Pipeline) bool {
	if _, logged := p.OpenedBy(f.hash(f.path)); logged || f.hasRelativeEntry(p) {
		return true
	}
	// If a release up to 0.4.0 opened the file before a move, the log has only the hash of the old absolute path, so the old
	// directory must be guessed. The names of a file tap's partitions contain the old paths of its input. Try each of their
	// parent directories, except those within the present directory, where a match would be a different file.
	tried := make(map[string]bool)
	for _, c := range p.Claims {
		// The partition's name may list several absolute paths, separated by spaces. Take the first.
		dir, _, _ := strings.Cut(taps.LocalName(c), " /")
		for ; filepath.IsAbs(dir) && !tried[dir]; dir = filepath.Dir(dir) {
			tried[dir] = true
			if _, logged := p.OpenedBy(f.hash(filepath.Join(dir, f.relativePath()))); logged && !strings.HasPrefix(dir+"/", f.dir+"/") {
				return true
			}
		}
	}
	return false
}
