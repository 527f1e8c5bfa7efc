package read

import (
	"context"
	"errors"
	"io/fs"
	"math"
	"slices"

	"weir/internal/connector/text"
	"weir/stream"
)

// pass is one generation of a partition of files. It reads what the ledger of the earlier ones lacks.
type pass struct {
	tap       *filesTap
	view      *view // has the objects; nil: the files are on a disk
	partition string
	listing   *listing
	began     []byte           // the ledger of the earlier generations
	forgotten []found          // their entries were cut off it
	old       map[uint64]entry // its entries
	ledger    ledger           // has only files that are there
	open      []found          // the ledger of the earlier generations does not cover them
	before    []found          // an earlier reader of this generation has read them, and the ledger lacks that
	todo      []task           // sorted by name
	listed    int64            // no file that was left for the next generation has changed at this time or before

	digests  digests // of the last position in objects
	digested int     // tasks that are before it
	same     []found // behind it: they have another stamp, but the text that was read
}

// task is a file that a pass reads.
type task struct {
	found
	from     point
	replaced bool
	begun    bool
	unsplit  bool   // It is read again from its start, with the settings of unsplit.
	read     *entry // nil until its end was read
}

// progress is what the position of a pass has in the place of an inode, where releases without a ledger do not look.
type progress struct {
	all    uint32 // CRC-32C of the file before the place
	left   int    // files of the pass behind this one; -1: the position is not of a pass
	closed uint8  // see listing
}

// leftBits is how many bits hold progress.left: 16 million files.
const leftBits = 24

func (p progress) pack() uint64 {
	return uint64(p.all)<<32 | uint64(p.closed)<<leftBits | uint64(p.left+1)
}

func (p *place) progress() progress {
	return progress{uint32(p.inode >> 32), int(p.inode&(1<<leftBits-1)) - 1, uint8(p.inode >> leftBits)}
}

// trusted returns the place of an earlier reader as this pass may use it. If a directory has been opened since, its files seem as old as
// those that were read, and so may a new object. Then no file counts as read by its age, so some are read twice and none is lost.
func (p *pass) trusted(at place) place {
	if p.listing.closed < at.progress().closed || p.view != nil && !p.confirms(at) {
		at.listed = 0
	}
	return at
}

// survey returns a pass without tasks, and the files that the ledger does not cover. at names the file in or before which an earlier
// reader of the generation was.
func (t *filesTap) survey(partition string, encoded []byte, exact bool, at string) (*pass, []found, error) {
	encoded = t.shelf.whole(partition, encoded)
	old, err := parseLedger(encoded)
	if err != nil {
		return nil, nil, err
	}
	files, l, err := t.files(partition, exact, false)
	if err != nil {
		return nil, nil, err
	}
	view := t.viewOf(files)
	files = inOrder(files, at)
	t.count(partition, func(in *stream.Input) { in.Files = len(files) })
	p := &pass{tap: t, view: view, partition: partition, listing: l, began: encoded, old: old.files}
	p.ledger.files = make(map[uint64]entry, len(files))
	p.ledger.gone = old.gone
	if old.cut != nil {
		p.forgotten, err = old.cutOff(partition, files, at)
		if err != nil {
			return nil, nil, err
		}
		for _, f := range p.forgotten {
			old.files[f.key] = f.entry(0, 0) // until prepare has read it
		}
	}
	for _, f := range files {
		if e, known := old.files[f.key]; known {
			if f.part != nil && e.id == f.id { // the same content may have been uploaded again
				e.stamp = f.stamp
				old.files[f.key] = e
			}
			p.ledger.files[f.key] = e
		}
		if !f.regular || !old.covers(f.stamp) {
			p.open = append(p.open, f)
		}
	}
	return p, p.open, nil
}

// prepare gives each file that was read before its entry. Unlike survey, it reads files.
func (p *pass) prepare(ctx context.Context) error {
	if p.view != nil { // no object is renamed, and survey has given those that were forgotten their entries
		p.view.ctx = ctx
		p.keepUnseen(p.old)
		return nil
	}
	for _, f := range p.forgotten {
		f.lineage = lineageOf(f)
		if err := p.enter(ctx, f); err != nil {
			return err
		}
	}
	return p.trace(ctx)
}

// interrupted enters the file within which an earlier reader has ended. That file may have been rotated since.
func (p *pass) interrupted(at place) {
	key := keyOf(at.file())
	e := entry{stamp{key, at.listed, 0}, at.offset, at.progress().all, lineage{p.old[key].inode, logSum(at.file())}, at.ahead}
	if slices.ContainsFunc(p.open, func(f found) bool { return f.key == key && f.regular }) {
		p.ledger.files[key] = e
	}
	p.old[key] = e
}

// plan gives the pass its tasks. from is where an earlier reader of the generation was, or nil. The records behind it must get the
// numbers that they had, so files that came since are left for the next generation. With anew, that reader's files are read again.
func (p *pass) plan(ctx context.Context, open []found, from *place, anew bool) error {
	waits := int64(math.MaxInt64) // when the oldest file changed that is left
	for _, f := range open {
		take := false
		switch {
		case from == nil:
			take = p.tap.complete(f)
		case f.name < from.name && !anew:
			if f.changed <= from.listed {
				p.before = append(p.before, f)
				continue
			}
		default:
			take = f.name == from.name || f.changed <= from.listed || from.progress().left < 0 && p.tap.complete(f)
		}
		if !take {
			waits = min(waits, f.changed)
			continue
		}
		p.listed = max(p.listed, f.changed)
		if err := p.add(ctx, f); err != nil {
			return err
		}
	}
	p.listed = max(0, min(p.listed, waits-1))
	if from != nil {
		p.listed = max(p.listed, from.listed)
	}
	if p.view != nil {
		p.digests.read = digestOf(p.before...)
		for _, t := range p.todo {
			p.digests.left += digestOf(t.found)
		}
	}
	return nil
}

// add makes a task of what the ledger lacks of a file.
func (p *pass) add(ctx context.Context, f found) error {
	e, known := p.ledger.files[f.key]
	if !known || !f.regular {
		p.todo = append(p.todo, task{found: f})
		return nil
	}
	had, err := readKnown(ctx, p.tap.cfg, p.view, f.path, e)
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case errors.Is(err, fs.ErrPermission) && p.view != nil:
		p.tap.warnUnreadable(f.path, err)
		p.tap.noteUnreadable(p.partition, f.path, unwrapPath(err))
	case err != nil:
		return err
	case had.is(e) && len(had.next) == 0 && !had.damaged:
		p.ledger.files[f.key], p.same = f.entry(e.size, e.sum), append(p.same, f)
	case had.is(e) && !p.tap.cfg.Files:
		from := had.behind()
		warnContinued(p.tap.cfg, p.view, f.path, e.size, from.offset)
		from.ahead = e.ahead
		p.todo = append(p.todo, task{found: f, from: from})
	default:
		p.remember(e)
		p.todo = append(p.todo, task{found: f, replaced: true})
	}
	return nil
}

// resume has the pass continue at a place. The error is a reset if the records behind it may be other ones than before: sinks would take
// them for those that they have.
func (p *pass) resume(ctx context.Context, from place) error {
	was := from.progress()
	left := 0
	within := -1
	for i, t := range p.todo {
		if t.name == from.name {
			within = i
		} else if t.name > from.name {
			left++
		}
	}
	switch {
	case was.left >= 0 && was.left != left, from.digests.left != p.digests.left:
		return text.ResetErrorf("files behind %s were changed or removed since they were listed", from.file())
	case from.offset == 0:
		return nil
	case within < 0:
		return text.ResetErrorf("%s is gone or was read to its end", from.file())
	}
	t := &p.todo[within]
	at := point{from.offset, from.sum, was.all, from.ahead}
	if t.regular && (was.left < 0 || t.changed > from.listed) {
		if was.left > 0 {
			return text.ResetErrorf("%s was changed since the files were listed", t.path)
		}
		had, err := readKnown(ctx, p.tap.cfg, p.view, t.path, entry{size: from.offset, sum: was.all})
		if err != nil {
			return err
		}
		at.all = had.end.all
		if had.behind().offset != from.offset || was.left == 0 && was.all != at.all {
			return text.ResetErrorf("%s is another file than the one of which %d bytes were read before", t.path, from.offset)
		}
	}
	if within == 0 {
		t.from, t.replaced = at, false
	}
	return nil
}

// begins notes that the reading of a file begins.
func (p *pass) begins(i int) {
	t := p.todo[i]
	if t.begun { // It was read ahead of a file that was set aside.
		return
	}
	p.tap.noteUnreadable(p.partition, t.path, nil)
	if t.replaced {
		text.Logger(p.tap.cfg).Warn("a file has another content than the one that was read: it is read from its start", "file", t.path)
	}
	p.todo[i].begun = true
	p.tap.count(p.partition, t.count)
}

func (t task) count(in *stream.Input) {
	switch {
	case t.replaced:
		in.Replaced++
	case t.from.offset > 0:
		in.Resumed++
	default:
		in.New++
	}
}

// CountedFiles returns the files that this reader has counted, and that one which resumes at a position counts again.
func (p *pass) CountedFiles(at stream.Position) (in stream.Input) {
	acked, _ := parseMark(at) // without a position no file is before it
	for _, t := range p.todo {
		if t.begun && t.name >= acked.name {
			t.count(&in)
		}
	}
	return in
}

// gone reports whether the error of opening a file says that a watched one was removed since it was listed.
func (p *pass) gone(i int, err error) bool {
	if !p.tap.cfg.Watch || !errors.Is(err, fs.ErrNotExist) {
		return false
	}
	text.Logger(p.tap.cfg).Warn("a file was removed before it was read", "file", p.todo[i].path)
	return true
}

// ends notes that a file was read to its end.
func (p *pass) ends(i int, size int64, sum uint32) {
	p.todo[i].read = new(p.todo[i].entry(size, sum))
}

// Ledger implements stream.LedgerReader.
func (p *pass) Ledger(ctx context.Context, at stream.Position, done bool) ([]byte, error) {
	acked, _ := parseMark(at) // without a position no file is before it
	for _, t := range p.todo {
		if t.read != nil && (done || t.name < acked.name) {
			p.ledger.files[t.key] = *t.read
		}
	}
	for _, f := range p.before {
		if !done && f.part == nil {
			break
		}
		if err := p.enter(ctx, f); err != nil {
			return nil, err
		}
	}
	p.ledger.unread = p.oldestUnread(done)
	made := p.ledger.encode()
	if err := p.tap.shelf.put(p.partition, p.began, made); err != nil {
		text.Logger(p.tap.cfg).Warn("the list of the files that were read is not saved in the data directory: the cluster has what it has room for", "err", err)
	}
	return made, nil
}

// oldestUnread returns when the oldest file changed that a later generation has to read; 0 = there is none.
func (p *pass) oldestUnread(done bool) (changed int64) {
	handled := make(map[uint64]bool) // also those that were removed or changed meanwhile
	if done {
		for _, t := range p.todo {
			handled[t.key] = true
		}
		for _, f := range p.before {
			handled[f.key] = true
		}
	}
	for _, f := range p.open {
		if f.regular && !handled[f.key] && p.ledger.files[f.key].stamp != f.stamp && (changed == 0 || f.changed < changed) {
			changed = f.changed
		}
	}
	return changed
}

// enter puts all of a file into the ledger, unless it has changed since it was listed.
func (p *pass) enter(ctx context.Context, f found) error {
	if !f.regular {
		return nil
	}
	if f.part != nil { // only a download would tell its checksum, so another version is read from its start
		p.ledger.files[f.key] = f.entry(0, 0)
		return nil
	}
	all, err := readPrefix(ctx, p.tap.cfg, p.view, f.path, 0, toEnd)
	if now, _, gone := stat(f.path); gone != nil || now.stamp != f.stamp {
		return nil
	}
	if e, known := p.ledger.files[f.key]; known && err == nil { // The earlier reader may have found it replaced.
		p.remember(e)
	}
	if err == nil {
		p.ledger.files[f.key] = f.entry(all.end.offset, all.end.all)
	}
	return err
}

// passReader is the reader of a pass.
type passReader struct {
	stream.Reader
	*pass
}
