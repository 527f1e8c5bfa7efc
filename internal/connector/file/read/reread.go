package read

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"weir/internal/base/platform"
	"weir/internal/connector/text"
	"weir/internal/linelimit"
	"weir/stream"
)

// tally counts what a tap has done with the files of each partition.
type tally struct {
	mu     sync.Mutex
	inputs map[string]stream.Input
	faults map[string]map[string]error // by partition and path: why that cannot be read
}

func (t *tally) count(partition string, change func(*stream.Input)) (in stream.Input) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.inputs == nil {
		t.inputs = make(map[string]stream.Input)
	}
	in = t.inputs[partition]
	change(&in)
	t.inputs[partition] = in
	return in
}

// Input implements stream.RereadTap.
func (t *filesTap) Input(partition string) stream.Input {
	if _, ours := t.bucket(partition); !ours {
		return stream.Input{}
	}
	return t.count(partition, func(in *stream.Input) { in.Several, in.Watched = t.patterns != nil, t.cfg.Watch })
}

// complete reports whether a file may be read. A watched one must have been quiet, and nobody may have it open for writing.
func (t *filesTap) complete(f found) bool {
	return !t.cfg.Watch || f.part != nil || f.quiet && !platform.IsOpenForWriting(f.path)
}

// Unread implements stream.RereadTap. It reads no file.
func (t *filesTap) Unread(_ context.Context, partition string, ledger []byte) (bool, error) {
	if t.cfg.Watch { // it is asked again and again
		l, err := t.listing(false)
		if err != nil || !t.idle.differs(partition, l, ledger) {
			return false, err
		}
	}
	p, open, err := t.survey(partition, ledger, false, "")
	unread := slices.ContainsFunc(open, func(f found) bool { return (t.cfg.Files || !f.empty) && t.complete(f) })
	if _, unknown := errors.AsType[*forgottenError](err); unknown {
		unread, err = true, nil // the node that reads the partition may have all of the ledger
	} else if err == nil && t.cfg.Watch && len(p.forgotten) > 0 {
		unread = true // a pass makes the ledger whole before old files go
	}
	if unread {
		t.idle.Delete(partition)
		t.reasons.Delete(partition)
	} else if err == nil && t.cfg.Watch {
		t.reasons.Store(partition, p.whyIdle())
	}
	return unread, err
}

// idle has for each partition the listing and the ledger with which nothing was unread.
type idle struct{ sync.Map }

// differs reports whether listing or ledger are others than at the last call.
func (i *idle) differs(partition string, l *listing, ledger []byte) bool {
	type look struct {
		listing uint64
		ledger  *byte
	}
	now := look{listing: l.number}
	if len(ledger) > 0 {
		now.ledger = &ledger[0]
	}
	last, _ := i.Swap(partition, now)
	return last != now
}

// Ledger implements stream.RereadTap.
func (t *filesTap) Ledger(ctx context.Context, partition string, ledger []byte, at stream.Position) ([]byte, error) {
	from, err := parseMark(at)
	if err != nil {
		return ledger, nil // nothing is acked, or the position tells nothing
	}
	from = t.named(from)
	p, open, err := t.survey(partition, ledger, true, from.name)
	if err != nil {
		return nil, err
	}
	from = p.trusted(from)
	partly := from.offset > 0 && from.progress().left >= 0
	if partly {
		p.interrupted(from)
	}
	if err := p.prepare(ctx); err != nil {
		return nil, err
	}
	for _, f := range open {
		switch {
		case f.name < from.name && f.changed <= from.listed:
			p.before = append(p.before, f)
		case f.name == from.name && from.offset > 0 && f.regular && !partly:
			p.ledger.files[f.key], err = entryAt(ctx, t.cfg, f, 0, from)
			if err != nil {
				return nil, err
			}
		}
	}
	return p.Ledger(ctx, nil, true)
}

// entryAt returns the entry of a file that was read from first to a place. A position that is not of a pass has only the checksum of the
// last windows, so the entry has that of today's file if these are the same.
func entryAt(ctx context.Context, c text.Config, f found, first int64, at place) (entry, error) {
	e := entry{stamp{f.key, f.changed, 0}, at.offset, at.progress().all, f.lineage, at.ahead}
	if at.progress().left >= 0 {
		return e, nil
	}
	had, err := readPrefix(ctx, c, nil, f.path, first, at.offset)
	if had.end.offset == at.offset && had.end.sum == at.sum {
		e.sum = had.end.all
		if len(had.next) == 0 {
			e.id = f.id
		}
	}
	return e, err
}

// named returns a place with the name of its file, which the position of a single one lacks.
func (t *filesTap) named(p place) place {
	if t.patterns == nil && !t.cfg.Files {
		p.name = t.path
	}
	return p
}

// file is the path of the file in or behind which a place is.
func (p *place) file() string { return pathOf(p.name) }

// Beyond implements stream.RereadTap.
func (t *filesTap) Beyond(ledger []byte) stream.Tap { return beyond{t, ledger} }

// beyond is a tap of files that leaves out what a ledger has.
type beyond struct {
	*filesTap
	ledger []byte
}

func (t beyond) Open(ctx context.Context, partition string, at stream.Position) (stream.Reader, error) {
	return t.open(ctx, partition, at, false)
}

// Again opens the same files as the reader whose first record ended at first.
func (t beyond) Again(ctx context.Context, partition string, first stream.Position) (stream.Reader, error) {
	return t.open(ctx, partition, first, true)
}

func (t beyond) open(ctx context.Context, partition string, at stream.Position, anew bool) (stream.Reader, error) {
	from, err := t.placeOf(at)
	if err != nil {
		return nil, err
	}
	p, open, err := t.settled(ctx, partition, from.name)
	if err == nil {
		err = p.prepare(ctx)
	}
	if err != nil {
		return nil, err
	}
	if len(at) == 0 {
		if (len(t.ledger) == 0 || t.apart()) && !t.cfg.Watch { // another node has seen files where this one may see none
			_, _, err = t.files(partition, false, true)
		}
		if err = errors.Join(err, p.plan(ctx, open, nil, false)); err != nil {
			return nil, err
		}
		return t.read(p, place{how: from.how})
	}
	named := p.trusted(t.named(from))
	if err := p.plan(ctx, open, &named, anew); err != nil {
		return nil, err
	}
	if anew {
		return t.again(ctx, p, named)
	}
	if err := p.resume(ctx, named); err != nil {
		return nil, err
	}
	return t.read(p, from)
}

// again returns a reader of all of a pass. The error is a reset unless its files are those of the reader whose first record ended at first.
func (t beyond) again(ctx context.Context, p *pass, first place) (stream.Reader, error) {
	for i, f := range p.todo {
		grows := f.name == first.name && first.head.end > 0 && (first.progress().left <= 0 || f.changed <= first.listed)
		if f.changed > first.listed && !grows || !f.regular {
			return nil, text.ResetErrorf("%s came or was changed since the files were listed", f.path)
		}
		if grows {
			if err := p.todo[i].checkHead(t.cfg, p.view, first); err != nil {
				return nil, err
			}
		}
	}
	now, err := t.trial(ctx, p, first, 0)
	if err == nil && now.before != first.before && linelimit.MayBeShortened(ctx) {
		now, err = t.trial(linelimit.WithSingleLineBlocks(ctx), p, first, first.before)
	}
	if err != nil {
		return nil, err
	}
	if now = t.named(now); now.before != first.before || first.inode != 0 && now.inode != first.inode || now.file() != first.file() {
		return nil, text.ResetErrorf("the files begin with another record than before")
	}
	if now.digests != first.digests {
		return nil, text.ResetErrorf("objects came, went or were replaced since they were listed")
	}
	return t.read(p, place{how: first.how})
}

// trial returns the place after the first record of a pass, or after later ones until it has read so many bytes.
func (t beyond) trial(ctx context.Context, p *pass, first place, bytes int64) (place, error) {
	trial := *p // what it reads is not counted
	trial.tap, trial.todo = &filesTap{cfg: t.cfg, patterns: t.patterns}, slices.Clone(p.todo)
	trial.tap.cfg.Log = nil
	r, err := t.read(&trial, place{how: first.how})
	if err != nil {
		return place{}, err
	}
	defer r.Close() // it only reads
	for {
		_, at, _ := r.Next(ctx)
		now, _ := parseMark(at) // without a record it differs
		if len(at) == 0 || now.before >= bytes {
			return now, context.Cause(ctx)
		}
	}
}

// checkHead returns a reset unless the file begins as it did when its first record ended at first. It notes the form that it had.
func (t *task) checkHead(c text.Config, v *view, first place) error {
	in, err := openFor(c, v, t.path)
	if err == nil {
		in, err = resumeKnown(c, v, t.path, in, first)
	}
	if err != nil {
		return err
	}
	defer in.Close()
	t.unsplit = in.unsplit
	return nil
}

// read returns the reader of a pass from a place on.
func (t beyond) read(p *pass, from place) (r stream.Reader, err error) {
	paths, names := make([]string, len(p.todo)), make([]string, len(p.todo))
	for i, task := range p.todo {
		paths[i], names[i] = task.path, task.name
	}
	from.listed = p.listed
	view := p.view
	if t.cfg.Files {
		r = &eachFile{tap: t.filesTap, names: names, place: from, pass: p, view: view}
	} else {
		r, err = t.text(&files{paths: paths, names: names, pass: p, view: view}, from)
	}
	switch {
	case err != nil && view != nil:
		view.close()
		return nil, err
	case err != nil:
		return nil, err
	case view != nil:
		return objectReader{passReader{r, p}}, nil
	}
	return passReader{r, p}, nil
}

// placeOf returns the place that a position stands for; none is the start.
func (t *filesTap) placeOf(at stream.Position) (p place, err error) {
	if t.cfg.Files {
		p, err = resume(text.FramingRule{Cut: text.FrameFiles}, at) // record-max changes no record
	} else {
		was, _ := parseMark(at) // resume says what is wrong
		p, err = resume(t.rule(), at, t.hashed(was.how)...)
	}
	if err != nil {
		err = fmt.Errorf("open tap %s: %w", t.partition, err)
	}
	return p, err
}
