package read

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"weir/internal/connector"
	"weir/stream"
)

// How a partition finds out what its role has read of its files under other names. ../DESIGN.md has the rules.

// clue is what one reading knows of one file.
type clue struct {
	entry           // Of a bookmark, it has only the key.
	mark  *bookmark // It is nil for a pass.
	part  *span     // It is set if the entry is of a range.
	age   int       // It is higher for a later reading.
}

// heritage has all that some readings know.
type heritage struct {
	heir
	byKey   map[uint64][]clue // The oldest comes first.
	byInode map[uint64]clue   // It has the newest bookmarks.
	bases   []string           // The readings had their files below these directories.
	notes   map[string]string  // These are the entries of a glob's book that belong to no path.
}

// Succeed implements connector.Heir.
func (h heir) Succeed(ctx context.Context, own connector.Reading, later []connector.Reading) ([]byte, error) {
	g := heritage{heir: h, byKey: make(map[uint64][]clue), byInode: make(map[uint64]clue), notes: make(map[string]string)}
	if h.ranges == nil || len(later) == 0 { // A later reading of that file has all its ranges.
		later = append([]connector.Reading{own}, later...)
	}
	for age, r := range later {
		if err := g.add(ctx, r, age); err != nil {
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

func isGone(dir string) bool {
	_, err := os.Stat(dir)
	return err != nil && filepath.IsAbs(dir)
}

// cannotContinue is the error of an edit after which nobody can tell which lines were read.
func cannotContinue(format, input string) error {
	why := fmt.Sprintf(format, input)
	return &stream.ConfigError{Err: fmt.Errorf("%s, so lines would be read twice or never: take the edit back, or start over with --from-start", why)}
}

// add takes in a reading that is later than all before.
func (g *heritage) add(ctx context.Context, r connector.Reading, age int) error {
	encoded, err := g.Settle(ctx, r) // The first releases kept no ledgers.
	if err != nil {
		return err
	}
	s := g.spellingOf(r.Partition)
	if !slices.Contains(g.bases, s.base()) {
		g.bases = append(g.bases, s.base())
	}
	b := g.follower(r).book(encoded)
	if b.kind != 0 {
		encoded = []byte(b.entries[keyPassed])
	}
	l, err := parseLedger((&shelf{dir: g.files.cfg.LedgerDir}).whole(r.Partition, encoded))
	if err != nil || l.cut != nil || b.partial {
		return cannotContinue("the tap's input has changed from %s, and this node lacks the full list of the files that were read there", r.Partition)
	}
	for key, e := range l.files {
		g.byKey[key] = append(g.byKey[key], clue{entry: e, part: s.part, age: age})
	}
	for path, value := range b.entries {
		if strings.HasPrefix(path, keyRetired) || path == keyHorizon || path == keyList {
			g.notes[path] = value
		}
		mark, err := parseBookmark(value)
		if err != nil || b.kind == ledgerWithin || path == keyList || path == keyHorizon {
			continue
		}
		t := clue{entry: entry{stamp: stamp{key: keyOf(cmp.Or(path, r.Partition))}}, mark: &mark, age: age}
		if mark.retired == 0 {
			g.byKey[t.key] = append(g.byKey[t.key], t)
		}
		if other, known := g.byInode[mark.inode]; !known || other.age < age || other.mark.offset < mark.offset {
			g.byInode[mark.inode] = t
		}
	}
	return nil
}

// move says that the files below one directory were below another before.
type move struct{ from, to string }

// formerKey returns the key that a path had before the move.
func (m move) formerKey(path string) (key uint64, below bool) {
	rest, below := strings.CutPrefix(path, m.to)
	return keyOf(m.from + rest), below
}

// ancestors returns a directory and all above it, each with a final slash.
func ancestors(dir string) (all []string) {
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		all = append(all, dir+"/")
	}
	return append(all, "/")
}

// moves returns for each former base the move that explains most files. A ledger has only hashes of paths, so each move must be tried.
// A file that the tap still sees has not moved.
func (g *heritage) moves(files []found, listed map[uint64]bool) (best []move) {
	if g.files.objects != nil {
		return nil
	}
	for _, base := range g.bases {
		var most int
		var chosen move
		for _, from := range ancestors(base) {
			for _, to := range ancestors(g.spellingOf(g.files.partition).base()) {
				m, explained := move{from, to}, 0
				for _, f := range files {
					if key, below := m.formerKey(f.path); below && !listed[key] && g.byKey[key] != nil {
						explained++
					}
				}
				if explained > most {
					most = explained
					chosen = m
				}
			}
		}
		if most > 0 && !slices.Contains(best, chosen) {
			best = append(best, chosen)
		}
	}
	return best
}

// divide gives each file the newest clue that fits it. It returns the entries and, for a follower, the bookmarks by path.
func (g *heritage) divide(ctx context.Context, files []found, l *listing) (ledger, map[string]bookmark, error) {
	listed := make(map[uint64]bool)
	for _, bucket := range l.buckets {
		for _, f := range bucket {
			listed[f.key] = true
		}
	}
	moves, marks := g.moves(files, listed), make(map[string]bookmark)
	old, doubted := make(map[uint64]entry), make(map[uint64]bool)
	for _, f := range files {
		if f.regular && f.part == nil {
			f.lineage = lineageOf(f)
		}
		t, fits, err := g.choose(ctx, f, g.take(f.path, moves, listed))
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
		for _, original := range []string{unpackedName(f.path), logOf(f.path)} { // A rotation may have taken that name away.
			if key := keyOf(original); original != "" && !listed[key] {
				g.byKey[key] = g.take(original, moves, listed)
			}
		}
	}
	g.followRenames(ctx, files, old, marks)
	read, err := g.followRotations(ctx, files, listed, old)
	for key, e := range read.files {
		if doubted[key] && e == old[key] { // Only its name is that of a file which was read.
			delete(read.files, key)
		}
	}
	return read, marks, err
}

// take removes and returns the clues of a path, here and before any move. The newest comes last.
func (g *heritage) take(path string, moves []move, listed map[uint64]bool) []clue {
	clues := g.byKey[keyOf(path)]
	delete(g.byKey, keyOf(path))
	for _, m := range moves {
		if key, below := m.formerKey(path); below && !listed[key] {
			clues = slices.Concat(clues, g.byKey[key])
			delete(g.byKey, key)
		}
	}
	slices.SortStableFunc(clues, func(a, b clue) int { return cmp.Compare(a.age, b.age) })
	return clues
}

// choose returns the newest clue that fits a file, as the tap needs it. If none fits, it returns the newest.
func (g *heritage) choose(ctx context.Context, f found, clues []clue) (newest clue, fits bool, err error) {
	slices.Reverse(clues)
	for i, t := range clues {
		switch {
		case t.mark != nil && g.form != ledgerVersion:
			fits = t.key == f.key || g.leadsTo(f.path, *t.mark)
		case t.mark != nil:
			if t.entry, fits = g.entryOf(ctx, f, *t.mark); fits {
				t.mark = nil
			}
		case t.part != nil:
			t.entry, fits, err = g.joinRanges(ctx, f, clues[i:])
		case t.id == f.id, f.part != nil:
			fits = true
		default:
			had, _ := readKnown(ctx, g.files.cfg, nil, f.path, t.entry) // The reader reports an error.
			if fits = had.is(t.entry); fits && len(had.next) == 0 && !had.damaged {
				t.entry = f.entry(t.size, t.sum)
			}
		}
		if i == 0 {
			newest = clues[0]
		}
		if fits || err != nil {
			return t, fits, err
		}
	}
	return newest, false, context.Cause(ctx)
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
func (g *heritage) followRotations(ctx context.Context, files []found, listed map[uint64]bool, old map[uint64]entry) (ledger, error) {
	p := &pass{tap: &filesTap{cfg: g.files.cfg}, listing: new(listing), old: make(map[uint64]entry)}
	p.ledger.files = make(map[uint64]entry, len(old))
	for key, e := range old {
		p.old[key] = e
		p.ledger.files[key] = e
	}
	if g.files.objects != nil {
		return p.ledger, nil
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
		if other, known := newest[t.identity()]; t.mark != nil || t.part != nil || known && t.identity() != 0 && !t.after(other) {
			continue
		} else if known && t.identity() != 0 {
			delete(p.old, other.key)
			delete(p.ledger.files, other.key)
		}
		if listed[key] { // It is of another partition, so only a rename can have brought its file here.
			t.key = hash64(fmt.Append(nil, key))
			t.log = 0
		}
		newest[t.identity()] = t.entry
		p.old[t.key] = t.entry
	}
	return p.ledger, p.trace(ctx)
}

