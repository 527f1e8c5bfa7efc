package read

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
)

// Moved and copied directories during a migration (see historyMigration). After such a move, a file may have both a new
// path and a new inode. A read history stores only hashes of paths, so the migration guesses each file's previous path,
// and confirms the guess by finding its hash in a history. What one history says about one file is an observation.

// dirMove records that a directory was moved from one path to another. Both paths end with a slash.
type dirMove struct{ from, to string }

func isMissing(path string) bool {
	_, err := os.Lstat(path)
	return err != nil && filepath.IsAbs(path)
}

func isBelow(dir, path string) bool {
	rest, err := filepath.Rel(dir, path)
	return err == nil && filepath.IsLocal(rest)
}

// mayHaveMoved reports whether the input at newPath may be what was read at oldPath. A copy of something that still
// exists is new input, unless it has come into the directory of the pipeline file from outside, as when the entire
// project is copied. A file that was already within that directory has not moved with it, so only its inode or its
// exact text can show that it is elsewhere now.
func mayHaveMoved(pipelineDir, oldPath, newPath string) bool {
	return !isBelow(pipelineDir, oldPath) && (isBelow(pipelineDir, newPath) || isMissing(oldPath))
}

// dirAndAncestors returns dir and all directories above it, each with a trailing slash.
func dirAndAncestors(dir string) (all []string) {
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		all = append(all, dir+"/")
	}
	return append(all, "/")
}

// previousPathHash returns the hash of the path that a file had before the move m, and whether there are observations
// of that path. A path that the tap still lists has not moved.
func (hm *historyMigration) previousPathHash(m dirMove, path string) (key uint64, known bool) {
	rest, below := strings.CutPrefix(path, m.to)
	key = hashPath(m.from + rest)
	return key, below && !hm.listedPaths[key] && hm.byPathHash[key] != nil && mayHaveMoved(hm.pipelineDir, m.from+rest, path)
}

// maxSearchedBaseDirs is how many of the most recent previous base directories are searched for moved files. Each costs
// a few hundred hashes per file.
const maxSearchedBaseDirs = 16

// inferDirMoves finds, for each previous base directory (where a pattern's wildcards start), the move under which the
// most files have a known previous path. It tries all pairs of an ancestor of the previous and of the current base
// directory.
func (hm *historyMigration) inferDirMoves(files []listedFile) {
	targets := dirAndAncestors(hm.parsePartitionName(hm.tap.partition).baseDir())
	for _, base := range hm.baseDirs[max(0, len(hm.baseDirs)-maxSearchedBaseDirs):] {
		var bestCount int
		var best dirMove
		for _, from := range dirAndAncestors(base) {
			for _, to := range targets {
				movedFiles := 0
				for _, f := range files {
					if _, known := hm.previousPathHash(dirMove{from, to}, f.path); known {
						movedFiles++
					}
				}
				if movedFiles > 0 && movedFiles >= bestCount {
					bestCount = movedFiles
					best = dirMove{from, to}
				}
			}
		}
		if bestCount > 0 && !slices.Contains(hm.moves, best) {
			hm.moves = append(hm.moves, best)
		}
	}
}

// takeObservations removes and returns the observations of a path, including those from before any move, oldest first.
func (hm *historyMigration) takeObservations(path string) []fileObservation {
	observations := hm.byPathHash[hashPath(path)]
	delete(hm.byPathHash, hashPath(path))
	for _, m := range hm.moves {
		if key, known := hm.previousPathHash(m, path); known {
			observations = slices.Concat(observations, hm.byPathHash[key])
			delete(hm.byPathHash, key)
		}
	}
	slices.SortStableFunc(observations, func(a, b fileObservation) int { return cmp.Compare(a.seq, b.seq) })
	return observations
}

// matchExactCopies adds an entry to history for each file without one that has exactly the text of a file which was
// read and no longer exists.
func (hm *historyMigration) matchExactCopies(ctx context.Context, files []listedFile, history readHistory, offsets map[string]fileOffset) {
	assigned := make(map[logPrefix]bool)
	for _, e := range history.files {
		assigned[logPrefix{size: e.size, crc: e.crc}] = true
	}
	bySize := make(map[int64]map[uint32]uint64) // path hashes, by size and checksum
	for key, observations := range hm.byPathHash {
		for _, obs := range observations {
			if obs.followerOffset != nil || obs.size == 0 || hm.listedPaths[key] || assigned[logPrefix{size: obs.size, crc: obs.crc}] {
				continue
			}
			if bySize[obs.size] == nil {
				bySize[obs.size] = make(map[uint32]uint64)
			}
			bySize[obs.size][obs.crc] = key
		}
	}
	stillPresent := sync.OnceValue(hm.stillMatchedPaths)
	for _, f := range files {
		_, hasEntry := history.files[f.pathHash]
		if _, hasOffset := offsets[f.path]; hasEntry || hasOffset || !f.isRegular || bySize[f.size] == nil {
			continue
		}
		prefix, err := scanPrefix(ctx, hm.tap.cfg, nil, f.path, 0, noLimit)
		if key, known := bySize[prefix.end.offset][prefix.end.fullCRC]; err == nil && known && !stillPresent()[key] {
			delete(bySize[prefix.end.offset], prefix.end.fullCRC)
			f.rotationIdentity = rotationIdentityOf(f)
			history.files[f.pathHash] = f.newEntry(prefix.end.offset, prefix.end.fullCRC)
		}
	}
}

// stillMatchedPaths returns the hashes of the paths that the previous patterns still match.
func (hm *historyMigration) stillMatchedPaths() map[uint64]bool {
	keys := make(map[uint64]bool)
	for _, pattern := range hm.patterns {
		result, _ := expandGlobs([]string{pattern}) // A plain path that is not a valid pattern is checked verbatim below.
		for _, m := range result.all {
			keys[hashPath(m.path)] = true
		}
		keys[hashPath(pattern)] = !isMissing(pattern)
	}
	return keys
}
