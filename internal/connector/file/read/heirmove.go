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

// How a heritage knows a file that has another path and another inode. A ledger has only hashes of paths, so each former path is a guess
// that the hash confirms.

// move says that the files below one directory were below another before. Both end with a slash.
type move struct{ from, to string }

func isGone(path string) bool {
	_, err := os.Lstat(path)
	return err != nil && filepath.IsAbs(path)
}

func isBelow(dir, path string) bool {
	rest, err := filepath.Rel(dir, path)
	return err == nil && filepath.IsLocal(rest)
}

// mayHaveMoved reports whether what is at a path may be what was read at another. A copy of something that is still there is new input,
// unless it has come into the pipeline file's directory from outside, as with a copy of the whole folder. A file that was within that
// directory has not moved with it, so only its inode or its exact text tell that it is elsewhere now.
func mayHaveMoved(dir, was, is string) bool {
	return !isBelow(dir, was) && (isBelow(dir, is) || isGone(was))
}

// ancestors returns a directory and all above it, each with a final slash.
func ancestors(dir string) (all []string) {
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		all = append(all, dir+"/")
	}
	return append(all, "/")
}

// formerKey returns the key of the path that a file had before a move, if there are clues of it. A file that the tap still sees has not
// moved.
func (g *heritage) formerKey(m move, path string) (key uint64, known bool) {
	rest, below := strings.CutPrefix(path, m.to)
	key = keyOf(m.from + rest)
	return key, below && !g.listed[key] && g.byKey[key] != nil && mayHaveMoved(g.dir, m.from+rest, path)
}

// basesMax is how many of the newest former directories are searched for moved files, since each costs some hundred hashes for each file.
const basesMax = 16

// findMoves notes for each former base the move that explains most files.
func (g *heritage) findMoves(files []found) {
	targets := ancestors(g.spellingOf(g.files.partition).base())
	for _, base := range g.bases[max(0, len(g.bases)-basesMax):] {
		var most int
		var best move
		for _, from := range ancestors(base) {
			for _, to := range targets {
				explained := 0
				for _, f := range files {
					if _, known := g.formerKey(move{from, to}, f.path); known {
						explained++
					}
				}
				if explained > 0 && explained >= most {
					most = explained
					best = move{from, to}
				}
			}
		}
		if most > 0 && !slices.Contains(g.moves, best) {
			g.moves = append(g.moves, best)
		}
	}
}

// take removes and returns the clues of a path, here and before any move. The newest comes last.
func (g *heritage) take(path string) []clue {
	clues := g.byKey[keyOf(path)]
	delete(g.byKey, keyOf(path))
	for _, m := range g.moves {
		if key, known := g.formerKey(m, path); known {
			clues = slices.Concat(clues, g.byKey[key])
			delete(g.byKey, key)
		}
	}
	slices.SortStableFunc(clues, func(a, b clue) int { return cmp.Compare(a.age, b.age) })
	return clues
}

// followCopies enters each file without an entry that has exactly the text of a file which was read and is gone.
func (g *heritage) followCopies(ctx context.Context, files []found, read ledger, marks map[string]bookmark) {
	given := make(map[logText]bool)
	for _, e := range read.files {
		given[logText{size: e.size, sum: e.sum}] = true
	}
	bySize := make(map[int64]map[uint32]uint64) // It has the keys by their checksums.
	for key, clues := range g.byKey {
		for _, t := range clues {
			if t.mark != nil || t.size == 0 || g.listed[key] || given[logText{size: t.size, sum: t.sum}] {
				continue
			}
			if bySize[t.size] == nil {
				bySize[t.size] = make(map[uint32]uint64)
			}
			bySize[t.size][t.sum] = key
		}
	}
	remaining := sync.OnceValue(g.remaining)
	for _, f := range files {
		_, entered := read.files[f.key]
		if _, marked := marks[f.path]; entered || marked || !f.regular || bySize[f.size] == nil {
			continue
		}
		had, err := readPrefix(ctx, g.files.cfg, nil, f.path, 0, toEnd)
		if key, known := bySize[had.end.offset][had.end.all]; err == nil && known && !remaining()[key] {
			delete(bySize[had.end.offset], had.end.all)
			f.lineage = lineageOf(f)
			read.files[f.key] = f.entry(had.end.offset, had.end.all)
		}
	}
}

// remaining returns the keys of the files that the former patterns still match.
func (g *heritage) remaining() map[uint64]bool {
	keys := make(map[uint64]bool)
	for _, pattern := range g.patterns {
		ms, _ := expand([]string{pattern}) // A path that is no pattern is looked up as it is.
		for _, m := range ms.all {
			keys[keyOf(m.path)] = true
		}
		keys[keyOf(pattern)] = !isGone(pattern)
	}
	return keys
}
