package read

import (
	"cmp"
	"context"
	"io"
	"os"
	"slices"
	"strings"

	"weir/internal/connector/file/logrotate"
	"weir/internal/connector/text"
)

// How a heritage finds the files that had gone from a former pattern. The rules are those for a file that has just been rotated or moved.

// gone returns a clue as the memory of a file that has gone.
func (t clue) gone() goneFile {
	if t.mark != nil {
		return t.mark.gone(t.key)
	}
	return t.entry.gone()
}

// supersede takes the clues of a path. Each that is not the one of today's file may be of a file that has gone.
func (g *heritage) supersede(f found, clues []clue, chosen clue, fits bool) {
	for _, t := range clues {
		was := t.gone()
		if fits && (t.age == chosen.age || was.inode == f.inode) || t.part != nil && t.part.first > 0 {
			continue
		}
		if t.own {
			g.kept = append(g.kept, was)
		}
		was.noticed = 0 // The file may still be there, so its text alone tells nothing.
		g.gone = append(g.gone, was)
	}
}

// memory returns what the partition's next ledger remembers. That replaces the only ledger with the clues of its own reading.
func (g *heritage) memory() goneList {
	kept := g.kept
	for _, t := range g.ownClues {
		if !g.listed[t.key] {
			kept = append(kept, t.gone())
		}
	}
	return goneList{}.with(g.files.goneLimit(), kept...)
}

// followGone enters each file that begins with the text of one that has gone, unless it has a longer entry.
func (g *heritage) followGone(ctx context.Context, files []found, read ledger, marks map[string]bookmark) {
	if len(g.gone) == 0 {
		return
	}
	g.goneOfInode = make(map[uint32]goneList)
	g.goneOfName = make(map[uint32]goneList)
	for _, was := range g.gone {
		g.goneOfInode[was.inode] = append(g.goneOfInode[was.inode], was)
		g.goneOfName[was.name] = append(g.goneOfName[was.name], was)
	}
	g.gone = slices.DeleteFunc(g.gone, func(was goneFile) bool { return was.noticed == 0 })
	taken := make(map[goneFile]bool)
	marked := make(map[uint64]bool) // by inode
	for _, mark := range marks {
		marked[mark.inode] = true
	}
	files = slices.DeleteFunc(slices.Clone(files), func(f found) bool {
		e := read.files[f.key]
		complete := e.id == f.id && e.size > 0
		for _, was := range g.goneOfInode[e.inode] {
			taken[was] = taken[was] || complete && was.size == e.size
		}
		return !f.regular || complete || marked[f.ino] && len(g.goneOfInode[lineageOf(f).inode]) == 0
	})
	for i := range files {
		files[i].lineage = lineageOf(files[i])
	}
	for _, rule := range []func(context.Context, found) goneList{g.goneByInode, g.goneByName, g.goneByText} {
		files = slices.DeleteFunc(files, func(f found) bool {
			candidates := slices.DeleteFunc(rule(ctx, f), func(was goneFile) bool { return taken[was] })
			was, end := longestStart(ctx, g.files.cfg, f.path, candidates)
			if was.size == 0 {
				return false
			}
			taken[was] = true
			if e, has := read.files[f.key]; !marked[f.ino] && (!has || e.size < was.size || !g.begins(ctx, f.path, e.gone())) {
				read.files[f.key] = entry{stamp: stamp{f.key, f.changed, 0}, size: end.offset, sum: end.all, lineage: f.lineage}
			}
			return true
		})
	}
}

// goneByInode returns what is remembered of the very file.
func (g *heritage) goneByInode(_ context.Context, f found) goneList {
	if f.inode == 0 {
		return nil
	}
	return slices.Clone(g.goneOfInode[f.inode])
}

// goneByName returns the texts that a log has lost, if the file is named as a rotation of that log.
func (g *heritage) goneByName(ctx context.Context, f found) (l goneList) {
	for _, log := range []string{logrotate.TrimCompressionExt(f.path), logrotate.OriginalPath(f.path)} {
		if log == "" || log == f.path {
			continue
		}
		texts := g.goneOfName[uint32(keyOf(log))]
		for _, m := range g.moves {
			if rest, below := strings.CutPrefix(log, m.to); below {
				texts = slices.Concat(texts, g.goneOfName[uint32(keyOf(m.from+rest))])
			}
		}
		still, _ := longestStart(ctx, g.files.cfg, log, texts)
		if still.size == 0 || !g.begins(ctx, f.path, still) { // Otherwise it is a copy beside the log.
			l = append(l, texts...)
		}
	}
	return l
}

// goneByText returns the files of which this one may be an exact copy. If it was written after they were missed, it is new input.
func (g *heritage) goneByText(ctx context.Context, f found) goneList {
	info, err := os.Stat(f.path)
	if err != nil {
		return nil // The reader reports it.
	}
	older := slices.DeleteFunc(slices.Clone(g.gone), func(was goneFile) bool { return was.noticed <= info.ModTime().UnixNano() })
	size := f.size
	if len(older) > 0 && text.CompressionByName(f.path) != "" {
		all, _ := readPrefix(ctx, g.files.cfg, nil, f.path, 0, toEnd) // The reader reports an error.
		size = all.end.offset
	}
	return slices.DeleteFunc(older, func(was goneFile) bool { return was.size != size })
}

func (g *heritage) begins(ctx context.Context, path string, was goneFile) bool {
	found, _ := longestStart(ctx, g.files.cfg, path, goneList{was})
	return found.size > 0
}

// longestStart returns the longest of some texts with which a file begins, and where it ends. It is zero if there is none. It stops at an
// error, which reading the file reports.
func longestStart(ctx context.Context, c text.Config, path string, texts goneList) (longest goneFile, end point) {
	if len(texts) == 0 {
		return longest, end
	}
	if _, err := statRegular(path); err != nil { // Opening a named pipe would wait.
		return longest, end
	}
	in, err := openFor(c, nil, path)
	if err != nil {
		return longest, end
	}
	defer in.Close()
	var at point
	buf := make([]byte, text.MinReadBytes)
	for _, was := range slices.SortedStableFunc(slices.Values(texts), func(a, b goneFile) int { return cmp.Compare(a.size, b.size) }) {
		for at.offset < was.size {
			n, err := io.ReadFull(in, buf[:min(int64(len(buf)), was.size-at.offset)])
			if err != nil || ctx.Err() != nil {
				return longest, end
			}
			at.add(buf[:n])
		}
		if was.endsAt(at) {
			longest = was
			end = at
		}
	}
	return longest, end
}
