package read

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/file/read/follow"
	"weir/internal/connector/file/read/inputfile"
	"weir/internal/connector/file/read/readhistory"
	"weir/internal/connector/text"
)

// The partitions of a file tap are named after its paths, so they get new names if the user edits those paths or moves
// the files. A historyMigration then works out which of the current files were already read under the old names. This
// file handles the case that a directory was moved or copied, after which a file may have both a new path and a new
// inode. A read history stores only hashes of paths, so the migration guesses each file's previous path, and confirms
// the guess by finding its hash in a history.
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
// current directory of the pipeline file. There are three cases:
//
//   - oldPath is within pipelineDir. That directory has then stayed where it was, and no move is assumed. Only the file's
//     inode or its exact text can show that it is elsewhere now.
//   - Only newPath is within pipelineDir. That entire directory may have been moved or copied, so this may be a move.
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
// that path. If the previous path is still among the tap's files (listedPaths), the file has not moved, and wasRead is
// false.
func (hm *historyMigration) previousPathHash(m dirMove, path string) (pathHash uint64, wasRead bool) {
	rest, below := strings.CutPrefix(path, m.to)
	pathHash = filepos.HashPath(m.from + rest)
	if !below || hm.listedPaths[pathHash] || hm.byPathHash[pathHash] == nil {
		return pathHash, false
	}
	// Whole files are not matched by inode or text, so only a move can explain them, even within the pipeline's directory.
	return pathHash, mayHaveMoved(hm.pipelineDir, m.from+rest, path) || text.TracksEachFile(hm.tap.Config) && isMissing(m.from+rest)
}

// maxSearchedBaseDirs limits the search for moved files to this many of the most recent base directories. A base
// directory is the part of a tap's pattern before its first wildcard. Each costs a few hundred hashes per file.
const maxSearchedBaseDirs = 16

// inferDirMoves guesses how directories have moved, and adds the guesses to hm.moves. For each previous base directory,
// it tries every move from an ancestor of that directory to an ancestor of the current base directory. It picks the
// move under which the most files have a known previous path.
func (hm *historyMigration) inferDirMoves(files []filelist.File) {
	// The name of the tap's partition contains its current pattern.
	targets := dirAndAncestors(hm.parsePartitionName(hm.tap.Partition).baseDir())
	for _, base := range hm.baseDirs[max(0, len(hm.baseDirs)-maxSearchedBaseDirs):] {
		var bestCount int
		var best dirMove
		for _, from := range dirAndAncestors(base) {
			for _, to := range targets {
				movedFiles := 0
				for _, f := range files {
					if _, wasRead := hm.previousPathHash(dirMove{from, to}, f.Path); wasRead {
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
	progress := hm.byPathHash[filepos.HashPath(path)]
	delete(hm.byPathHash, filepos.HashPath(path))
	for _, m := range hm.moves {
		if pathHash, wasRead := hm.previousPathHash(m, path); wasRead {
			progress = slices.Concat(progress, hm.byPathHash[pathHash])
			delete(hm.byPathHash, pathHash)
		}
	}
	slices.SortStableFunc(progress, func(a, b fileObservation) int { return cmp.Compare(a.seq, b.seq) }) // seq is higher for a later read.
	return progress
}

// matchExactCopies recognizes moved files by their content. If a file has no entry in history yet, and has exactly the
// text of a file that was read and no longer exists, it gets an entry that marks it as read. offsets lists the files
// that have already been given an offset to resume from, which are left alone.
func (hm *historyMigration) matchExactCopies(ctx context.Context, files []filelist.File, history readhistory.History, offsets map[string]follow.FileOffset) {
	textsInHistory := make(map[logPrefix]bool) // logPrefix serves here only as a pair of size and checksum.
	for _, e := range history.Files {
		textsInHistory[logPrefix{size: e.Size, crc: e.CRC}] = true
	}
	bySize := make(map[int64]map[uint32]uint64) // path hashes, by size and checksum
	for pathHash, progress := range hm.byPathHash {
		for _, stored := range progress {
			// Skip the files that were followed, for which only an offset is stored, and the empty ones. Also skip the files that
			// the tap still has at the same path, and the texts that history already covers.
			if stored.followerOffset != nil || stored.Size == 0 || hm.listedPaths[pathHash] || textsInHistory[logPrefix{size: stored.Size, crc: stored.CRC}] {
				continue
			}
			if bySize[stored.Size] == nil {
				bySize[stored.Size] = make(map[uint32]uint64)
			}
			bySize[stored.Size][stored.CRC] = pathHash
		}
	}
	stillPresent := sync.OnceValue(hm.stillPresentPaths)
	for _, f := range files {
		_, hasEntry := history.Files[f.PathHash]
		if _, hasOffset := offsets[f.Path]; hasEntry || hasOffset || !f.IsRegular || bySize[f.Size] == nil {
			continue
		}
		// Compute the size and the checksum of the file's entire text.
		prefix, err := inputfile.ScanPrefix(ctx, hm.tap.Config, nil, f.Path, 0, inputfile.NoLimit)
		if pathHash, sameText := bySize[prefix.End.Offset][prefix.End.FullCRC]; err == nil && sameText && !stillPresent()[pathHash] {
			delete(bySize[prefix.End.Offset], prefix.End.FullCRC)
			f.RotationIdentity = filelist.RotationIdentityOf(f) // lets a later run recognize the file after a log rotation
			history.Files[f.PathHash] = f.NewEntry(prefix.End.Offset, prefix.End.FullCRC)
		}
	}
}

// stillPresentPaths returns the hashes of the existing paths that match the tap's patterns, including those from before
// the edit.
func (hm *historyMigration) stillPresentPaths() map[uint64]bool {
	pathHashes := make(map[uint64]bool)
	for _, pattern := range hm.patterns {
		result, _ := filelist.Expand([]string{pattern}) // Ignore the error: the pattern may be a plain path with special characters.
		for _, m := range result.All {
			pathHashes[filepos.HashPath(m.Path)] = true
		}
		pathHashes[filepos.HashPath(pattern)] = !isMissing(pattern) // Also check the pattern as a plain path.
	}
	return pathHashes
}
