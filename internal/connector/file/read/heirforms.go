package read

import (
	"cmp"
	"context"
	"encoding/binary"
	"slices"
	"time"

	"weir/internal/base/platform"
	"weir/internal/connector"
	"weir/internal/connector/text"
)

// A heritage works with the entries of whole files. This file converts these for followers and for ranges.

// keyPassed is the key of a glob's book that has a ledger: the entries of the files that cannot be followed, for a later pass.
const keyPassed = "\x00p"

// book returns the ledger of a follower that continues at the bookmarks, and behind the entries.
func (g *heritage) book(ctx context.Context, own connector.PartitionProgress, files []found, read ledger, marks map[string]bookmark) ([]byte, error) {
	b := book{kind: g.form, entries: make(map[string]string)}
	if g.form == ledgerGlob {
		b.entries = g.notes
	}
	horizon, _ := binary.Uvarint([]byte(g.notes[keyHorizon]))
	passed := ledger{files: make(map[uint64]entry)}
	for _, f := range files {
		mark, known := marks[f.path]
		e, entered := read.files[f.key]
		switch {
		case known && entered && mark.inode != f.ino && g.form == ledgerGlob: // The bookmark is of a file that has been rotated since.
			if err := g.retire(ctx, b, f, e); err != nil {
				return nil, err
			}
		case known:
		case entered && text.CompressionByName(f.path) != "":
			passed.files[f.key] = e
		case entered:
			var err error
			if mark, err = g.bookmarkOf(ctx, f, e); err != nil {
				return nil, err
			}
		case g.newest && cmp.Or(platform.BirthTime(f.path), f.changed) < int64(horizon): // It was there when the tap first started.
			mark = endOf(f.path)
		}
		if mark.inode != 0 && g.form == ledgerGlob {
			b.entries[f.path] = string(mark.append(nil))
		} else if mark.inode != 0 {
			b.entries[keyOnly] = string(mark.append(nil))
		}
	}
	if g.form == ledgerGlob && len(passed.files) > 0 {
		b.entries[keyPassed] = string(passed.encode())
	}
	b.remember(read.gone...)
	if len(own.Ledger) == 0 && len(marks)+len(read.files) == 0 {
		return nil, nil // The input is another one, for which from counts.
	}
	return g.follower(own).handOver(b)
}

// retire puts an entry into a glob's book, for whichever tail comes to its file.
func (g *heritage) retire(ctx context.Context, b book, f found, e entry) error {
	mark, err := g.bookmarkOf(ctx, f, e)
	if mark.inode != 0 {
		mark.retired = time.Now().Unix()
		b.entries[mark.id().key()] = string(mark.append(nil))
	}
	return err
}

// bookmarkOf returns the bookmark behind an entry. It is zero if the file has another text now.
func (g *heritage) bookmarkOf(ctx context.Context, f found, e entry) (bookmark, error) {
	in, err := openPlain(f.path)
	if err != nil {
		return bookmark{}, nil // The follower says why it cannot read it.
	}
	defer in.Close()
	mark := in.end()
	had, err := readKnown(ctx, g.files.cfg, nil, f.path, e)
	switch converted := had.split || g.files.cfg.JSONPath != ""; {
	case err != nil || !had.is(e):
		return bookmark{}, err
	case !converted:
		mark.offset = had.end.offset
		mark.loaded = had.line != had.end || g.files.cfg.Events != nil
	case len(had.next) > 0:
		return bookmark{}, cannotContinue("the tap has got follow, and has read a part of %s as JSON that is not in lines", f.path)
	default:
		mark.offset = in.size
	}
	mark.before = mark.offset
	mark.sum = in.sumAt(mark.offset)
	mark.ahead = e.ahead
	return mark, nil
}

// joinRanges returns the entry of a whole file from those of its ranges, and whether the file has their text.
func (g *heritage) joinRanges(ctx context.Context, f found, clues []clue) (e entry, fits bool, err error) {
	key := clues[0].key
	clues = slices.DeleteFunc(slices.Clone(clues), func(t clue) bool { return t.part == nil || t.key != key })
	slices.SortStableFunc(clues, func(a, b clue) int { return cmp.Compare(a.part.first, b.part.first) })
	var size int64
	rows, begun := IsParquet(f.path), false
	for i, t := range clues {
		first := size
		if rows { // The text of each range begins at 0.
			first = 0
		}
		had, _ := readPrefix(ctx, text.WithRowGroupRange(g.files.cfg, t.part.first, t.part.end), nil, f.path, first, t.size)
		follows := i == 0 && t.part.first == 0 || i > 0 && t.part.first == clues[i-1].part.end
		switch {
		case i == 0 && follows && !had.is(t.entry):
			return e, false, nil
		case !follows || !had.is(t.entry) || begun:
			return e, false, cannotContinue("the tap's input has changed, and several nodes have read parts of %s with gaps between them", f.path)
		}
		size += t.size - first
		begun = rows && len(had.next) > 0
	}
	had, err := readPrefix(ctx, g.files.cfg, nil, f.path, 0, size)
	return entry{stamp: stamp{f.key, f.changed, 0}, size: size, sum: had.end.all, lineage: f.lineage}, true, err
}

// share returns the ledger of a range, given that of the whole file.
func (t *rangesTap) share(ctx context.Context, own connector.PartitionProgress, whole ledger) ([]byte, error) {
	e, known := whole.files[keyOf(t.path)]
	if formOf(own) != ledgerVersion {
		own.Ledger = ledger{}.encode()
	}
	if !known {
		return own.Ledger, nil
	}
	src, f, err := t.source(own.Partition)
	if err != nil {
		return nil, err
	}
	defer src.Close()
	all, err := readKnown(ctx, t.cfg, nil, t.path, e)
	switch {
	case err != nil:
		return nil, err
	case !all.is(e):
		return whole.encode(), nil // The range finds that the file was replaced.
	case src.in.rows() != nil && len(all.next) > 0:
		return nil, cannotContinue("the tap has become shared, and has read only some rows of %s", t.path)
	case src.in.rows() == nil && e.size <= src.start:
		return own.Ledger, nil
	case src.end >= 0:
		end, err := (&ranged{span: span{src.end, -1}, in: src.in}).firstLine()
		if err != nil {
			return nil, err
		}
		e.size = min(e.size, end)
	}
	had, err := readPrefix(ctx, src.cfg, nil, t.path, src.start, e.size)
	e = entry{stamp: stamp{f.key, f.changed, 0}, size: had.end.offset, sum: had.end.all, lineage: f.lineage}
	return ledgerOfRange(own.Ledger, e), err
}

// divideObjects is divide for objects, which nobody renames. A shared tap reads a large object in ranges, and another tap in one piece.
func (g *heritage) divideObjects(files []found) (ledger, error) {
	read := ledger{files: make(map[uint64]entry)}
	newest := func(path string) (t clue) {
		if clues := g.byKey[keyOf(path)]; len(clues) > 0 {
			t = clues[len(clues)-1]
		}
		return t
	}
	each := g.files.objects.each
	for _, f := range files {
		t, first := newest(f.path), newest(f.part.Path)
		complete := first.id == f.id
		switch large := f.part.Size > each && text.CanStartAtAnyLine(g.files.cfg) && text.CompressionByName(f.part.Path) == ""; {
		case !large || first.divided == f.part.ranged() && first.key != 0 || first.key == 0 && f.part.ranged():
			if t.key != 0 {
				read.files[f.key] = t.entry
			}
			continue
		case !f.part.ranged():
			for at := each; at < f.part.Size; at += each {
				other := newest(rangePathOf(f.part.Path, at))
				complete = complete && other.id == f.id
				first.size += other.size
			}
		}
		switch {
		case complete:
			read.files[f.key] = f.entry(0, 0)
		case first.size > 0 && first.changed >= f.changed:
			return read, cannotContinue("the tap divides its objects otherwise than before, and has read only a part of %s", f.part.Path)
		}
	}
	return read, nil
}
