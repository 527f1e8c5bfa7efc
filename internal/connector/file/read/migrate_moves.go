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

// When an edit renames the partitions of a file tap, a historyMigration works out which of the current files were
// already read. This file handles the case that a directory was moved or copied, after which a file may have both a
// new path and a new inode. A read history stores only hashes of paths, so the migration guesses each file's previous
// path, and confirms the guess by finding its hash in a history.
//
// The migration has loaded the old histories into its map byPathHash. For the hash of each path, the map holds the
// stored progress: one fileObservation for each history that says how much of that file was read.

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

// mayHaveMoved reports whether the input at newPath may be the input that was read at oldPath. pipelineDir is the
// directory of the pipeline file. There are three cases:
//
//   - oldPath is within pipelineDir. The project has then stayed where it was, and no move is assumed. Only the file's
//     inode or its exact text can show that it is elsewhere now.
//   - Only newPath is within pipelineDir. The entire project may have been moved or copied, so this may be a move.
//   - Both are outside. This may be a move only if oldPath is gone, since a copy of an existing file is new input.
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

// previousPathHash returns the hash of the path that a file had before the move m, and whether progress is stored for
// that path. A path that the tap still lists has not moved.
func (hm *historyMigration) previousPathHash(m dirMove, path string) (key uint64, known bool) {
	rest, below := strings.CutPrefix(path, m.to)
	key = hashPath(m.from + rest)
	return key, below && !hm.listedPaths[key] && hm.byPathHash[key] != nil && mayHaveMoved(hm.pipelineDir, m.from+rest, path)
}

// maxSearchedBaseDirs limits the search for moved files to this many of the most recent base directories. A base
// directory is the part of a tap's pattern before its first wildcard. Each costs a few hundred hashes per file.
const maxSearchedBaseDirs = 16

// inferDirMoves guesses how directories have moved, and adds the guesses to hm.moves. For each previous base directory,
// it tries every move from an ancestor of that directory to an ancestor of the current base directory. It picks the
// move under which the most files have a known previous path.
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

// takeProgress removes and returns the stored progress of a path, including that from before any move, oldest first.
func (hm *historyMigration) takeProgress(path string) []fileObservation {
	progress := hm.byPathHash[hashPath(path)]
	delete(hm.byPathHash, hashPath(path))
	for _, m := range hm.moves {
		if key, known := hm.previousPathHash(m, path); known {
			progress = slices.Concat(progress, hm.byPathHash[key])
			delete(hm.byPathHash, key)
		}
	}
	slices.SortStableFunc(progress, func(a, b fileObservation) int { return cmp.Compare(a.seq, b.seq) })
	return progress
}

// matchExactCopies recognizes moved files by their content. If a file has no entry in history yet, and has exactly the
// text of a file that was read and no longer exists, it gets an entry that marks it as read.
func (hm *historyMigration) matchExactCopies(ctx context.Context, files []listedFile, history readHistory, offsets map[string]fileOffset) {
	alreadyMatched := make(map[logPrefix]bool) // the texts that history already has, by size and checksum
	for _, e := range history.files {
		alreadyMatched[logPrefix{size: e.size, crc: e.crc}] = true
	}
	bySize := make(map[int64]map[uint32]uint64) // path hashes, by size and checksum
	for key, progress := range hm.byPathHash {
		for _, stored := range progress {
			if stored.followerOffset != nil || stored.size == 0 || hm.listedPaths[key] || alreadyMatched[logPrefix{size: stored.size, crc: stored.crc}] {
				continue
			}
			if bySize[stored.size] == nil {
				bySize[stored.size] = make(map[uint32]uint64)
			}
			bySize[stored.size][stored.crc] = key
		}
	}
	stillPresent := sync.OnceValue(hm.stillMatchedPaths)
	for _, f := range files {
		_, hasEntry := history.files[f.pathHash]
		if _, hasOffset := offsets[f.path]; hasEntry || hasOffset || !f.isRegular || bySize[f.size] == nil {
			continue
		}
		// Without a limit, scanPrefix computes the size and the checksum of the entire text.
		prefix, err := scanPrefix(ctx, hm.tap.cfg, nil, f.path, 0, noLimit)
		if key, known := bySize[prefix.end.offset][prefix.end.fullCRC]; err == nil && known && !stillPresent()[key] {
			delete(bySize[prefix.end.offset], prefix.end.fullCRC)
			f.rotationIdentity = rotationIdentityOf(f) // lets a later run recognize the file after a log rotation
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
