package read

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"weir/internal/connector"
	"weir/internal/connector/file/logrotate"
	"weir/stream"
)

// How a partition finds out what its role has read of its files under other names. ../DESIGN.md has the rules.

// clue is what one reading knows of one file.
type clue struct {
	entry             // Of a bookmark, it has only the key.
	mark    *bookmark // It is nil for a pass.
	part    *span     // It is set if the entry is of a range.
	divided bool      // The reading was one partition of a shared glob.
	age     int       // It is higher for a later reading.
	own     bool      // The reading is that of the partition itself.
}

// heritage has all that some readings know.
type heritage struct {
	heir
	dir string // It is that of the pipeline file.

	byKey    map[uint64][]clue // The oldest comes first.
	byInode  map[uint64]clue   // It has the newest bookmarks.
	bases    []string          // The readings had their files below these directories.
	patterns []string          // These are all their patterns.
	notes    map[string]string // These are the entries of a glob's book that belong to no path.

	gone        goneList // All readings remember these files.
	kept        goneList // The partition's own reading remembers these.
	ownClues    []clue
	goneOfInode map[uint32]goneList
	goneOfName  map[uint32]goneList

	listed map[uint64]bool // It has the keys of the files that the tap sees, in any partition.
	moves  []move
}

// MergeHistories implements connector.PositionMigrator.
func (h heir) MergeHistories(ctx context.Context, dir string, own connector.PartitionProgress, later []connector.PartitionProgress) ([]byte, error) {
	g := heritage{heir: h, dir: dir, byKey: make(map[uint64][]clue), byInode: make(map[uint64]clue), notes: make(map[string]string)}
	hasOwn := h.ranges == nil || len(later) == 0 // A later reading of that file has all its ranges.
	if hasOwn {
		later = append([]connector.PartitionProgress{own}, later...)
	}
	for age, r := range later {
		if err := g.add(ctx, r, age, hasOwn && age == 0); err != nil {
			return nil, err
		}
	}
	if h.files.objects != nil {
		if err := (objectsTap{beyond{filesTap: h.files}}).list(ctx, false); err != nil {
			return nil, err
		}
	}
	bucket, _ := h.files.bucket(own.Partition)
	l, err := h.files.listing(false)
	if err != nil {
		return nil, err
	}
	if len(own.Ledger) == 0 && h.form == ledgerVersion && l.unmatched != nil && !h.files.cfg.Watch && !slices.ContainsFunc(g.bases, isGone) {
		return nil, nil // A new pattern must match, and opening the partition says so.
	}
	files := l.buckets[bucket]
	if h.form == ledgerBehind && len(files) == 0 { // The log may be between two rotations.
		files = []found{{path: h.files.path, stamp: stamp{key: keyOf(h.files.path)}}}
	}
	read, marks, err := g.divide(ctx, files, l)
	switch {
	case err != nil:
		return nil, err
	case h.form != ledgerVersion:
		return g.book(ctx, own, files, read, marks)
	case h.ranges != nil:
		return h.ranges.share(ctx, own, read)
	}
	made := read.encode()
	_ = h.files.shelf.put(own.Partition, own.Ledger, made) // The pass that follows saves it again, or warns.
	return made, nil
}

// cannotContinue is the error of an edit after which nobody can tell which lines were read.
func cannotContinue(format, input string) error {
	why := fmt.Sprintf(format, input)
	return &stream.ConfigError{Err: fmt.Errorf("%s, so lines would be read twice or never: take the edit back, or start over with --from-start", why)}
}

// add takes in a reading that is later than all before.
func (g *heritage) add(ctx context.Context, r connector.PartitionProgress, age int, own bool) error {
	encoded, err := g.AckedHistory(ctx, r) // The first releases kept no ledgers.
	if err != nil {
		return err
	}
	s := g.spellingOf(r.Partition)
	if !slices.Contains(g.bases, s.base()) {
		g.bases = append(g.bases, s.base())
	}
	if !slices.Contains(g.patterns, s.patterns[0]) || len(s.patterns) > 1 {
		g.patterns = append(g.patterns, s.patterns...)
	}
	b := g.follower(r).book(encoded)
	if b.kind != 0 {
		encoded = []byte(b.entries[keyPassed])
	}
	l, err := parseLedger((&shelf{dir: g.files.cfg.LedgerDir}).whole(r.Partition, encoded))
	if err != nil || l.cut != nil || b.partial {
		return cannotContinue("the tap's input has changed from %s, and this node lacks the full list of the files that were read there", r.Partition)
	}
	gone := append(l.gone, b.gone()...)
	g.gone = append(g.gone, gone...)
	if own {
		g.kept = gone
	}
	for _, e := range l.files {
		g.addClue(clue{entry: e, part: s.part, divided: s.bucket != "", age: age, own: own})
	}
	for path, value := range b.entries {
		if strings.HasPrefix(path, keyRetired) || path == keyHorizon || path == keyList {
			g.notes[path] = value
		}
		mark, err := parseBookmark(value)
		if err != nil || b.kind == ledgerWithin || path == keyList || path == keyHorizon {
			continue
		}
		t := clue{entry: entry{stamp: stamp{key: keyOf(cmp.Or(path, r.Partition))}}, mark: &mark, age: age, own: own}
		if mark.retired == 0 {
			g.addClue(t)
		}
		if other, known := g.byInode[mark.inode]; !known || other.age < age || other.mark.offset < mark.offset {
			g.byInode[mark.inode] = t
		}
	}
	return nil
}

func (g *heritage) addClue(t clue) {
	g.byKey[t.key] = append(g.byKey[t.key], t)
	if t.own {
		g.ownClues = append(g.ownClues, t)
	}
}

// divide gives each file the newest clue that fits it. It returns the entries and, for a follower, the bookmarks by path.
func (g *heritage) divide(ctx context.Context, files []found, l *listing) (ledger, map[string]bookmark, error) {
	g.listed = make(map[uint64]bool)
	for _, bucket := range l.buckets {
		for _, f := range bucket {
			g.listed[f.key] = true
		}
	}
	if g.files.objects != nil {
		read, err := g.divideObjects(files)
		return read, nil, err
	}
	g.findMoves(files)
	marks := make(map[string]bookmark)
	old, doubted := make(map[uint64]entry), make(map[uint64]bool)
	for _, f := range files {
		if f.regular {
			f.lineage = lineageOf(f)
		}
		clues := g.take(f.path)
		t, fits, err := g.choose(ctx, f, clues)
		g.supersede(f, clues, t, fits)
		switch {
		case err != nil:
			return ledger{}, nil, err
		case t.mark != nil && fits:
			marks[f.path] = *t.mark
		case t.mark == nil && t.key != 0:
			doubted[f.key] = !fits && t.key != f.key
			t.key = f.key
			old[f.key] = t.entry
		}
	}
	for _, f := range files {
		for _, original := range []string{logrotate.TrimCompressionExt(f.path), logrotate.OriginalPath(f.path)} { // A rotation may have taken that name away.
			if key := keyOf(original); original != "" && !g.listed[key] {
				g.byKey[key] = g.take(original)
			}
		}
	}
	g.followRenames(ctx, files, old, marks)
	read, err := g.followRotations(ctx, files, old)
	for key, e := range read.files {
		if doubted[key] && e == old[key] { // Only its name is that of a file which was read.
			delete(read.files, key)
		}
	}
	g.followGone(ctx, files, read, marks)
	g.followCopies(ctx, files, read, marks)
	read.gone = g.memory()
	return read, marks, err
}

// cluesMax is how many clues are compared with one file, since each may cost a reading of it. A reading has taken over from all before it,
// so older ones count only where a name is used again and again.
const cluesMax = 4

// choose returns the newest clue that fits a file, as the tap needs it. If none fits, it returns the newest.
func (g *heritage) choose(ctx context.Context, f found, clues []clue) (_ clue, fits bool, err error) {
	slices.Reverse(clues)
	for i, t := range clues[:min(len(clues), cluesMax)] {
		switch {
		case !f.regular && t.mark == nil, t.part != nil && i > 0 && clues[i-1].part != nil && clues[i-1].key == t.key:
			continue
		case t.mark != nil && g.form != ledgerVersion:
			fits = t.key == f.key || g.leadsTo(f.path, *t.mark)
		case t.mark != nil:
			if t.entry, fits = g.entryOf(ctx, f, *t.mark); fits {
				t.mark = nil
			}
		case t.part != nil:
			t.entry, fits, err = g.joinRanges(ctx, f, clues[i:])
		case t.id == f.id:
			fits = true
		default:
			had, _ := readKnown(ctx, g.files.cfg, nil, f.path, t.entry) // The reader reports an error.
			if fits = had.is(t.entry); fits && len(had.next) == 0 && !had.damaged {
				t.entry = f.entry(t.size, t.sum)
			}
		}
		if fits || err != nil {
			return t, fits, err
		}
	}
	if len(clues) == 0 {
		return clue{}, false, nil
	}
	return clues[0], false, context.Cause(ctx)
}

// leadsTo reports whether a follower of a path finds the file of a bookmark, which may have been rotated.
func (g *heritage) leadsTo(path string, mark bookmark) bool {
	in, _ := (&follower{path: path, place: mark.place, amongOthers: g.form == ledgerGlob}).locate()
	if in != nil {
		in.Close()
	}
	return in != nil
}

// entryOf returns the entry of a file that has the text before a bookmark.
func (g *heritage) entryOf(ctx context.Context, f found, mark bookmark) (entry, bool) {
	if !f.regular {
		return entry{}, false
	}
	had, err := readPrefix(ctx, unsplit(g.files.cfg), nil, f.path, 0, mark.offset)
	e := entry{stamp{f.key, f.changed, 0}, mark.offset, had.end.all, lineageOf(f), mark.ahead}
	return e, err == nil && had.end.offset == mark.offset && had.end.sum == mark.sum
}

// followRenames gives the bookmarks that no path has kept to the files with their inodes.
func (g *heritage) followRenames(ctx context.Context, files []found, old map[uint64]entry, marks map[string]bookmark) {
	for _, mark := range marks {
		delete(g.byInode, mark.inode)
	}
	for _, f := range files {
		t, known := g.byInode[f.ino]
		if _, has := marks[f.path]; !known || has {
			continue
		}
		if e, fits := g.entryOf(ctx, f, *t.mark); fits && (e.size > old[f.key].size || old[f.key].inode != e.inode) {
			old[f.key] = e
		}
	}
}

// followRotations returns the ledger of the files, after they have got the entries of their former names as in any pass. old has the
// entries that they have by their paths.
func (g *heritage) followRotations(ctx context.Context, files []found, old map[uint64]entry) (ledger, error) {
	p := &pass{tap: &filesTap{cfg: g.files.cfg}, listing: new(listing), old: make(map[uint64]entry)}
	p.ledger.files = make(map[uint64]entry, len(old))
	for key, e := range old {
		p.old[key] = e
		p.ledger.files[key] = e
	}
	for _, f := range files {
		if !p.ledger.covers(f.stamp) {
			p.open = append(p.open, f)
		}
	}
	newest := make(map[uint64]entry) // by identity
	for _, e := range old {
		newest[e.identity()] = e
	}
	for key, clues := range g.byKey {
		if len(clues) == 0 {
			continue
		}
		t := clues[len(clues)-1]
		t.key = key
		other, known := newest[t.identity()]
		known = known && t.identity() != 0
		if t.mark != nil || t.part != nil || known && !t.after(other) {
			continue
		}
		if known {
			delete(p.old, other.key)
			delete(p.ledger.files, other.key)
		}
		if g.listed[key] { // It is of another partition, so only a rename can have brought its file here.
			t.key = hash64(fmt.Append(nil, key))
			t.log = 0
		}
		newest[t.identity()] = t.entry
		p.old[t.key] = t.entry
	}
	return p.ledger, p.trace(ctx)
}
