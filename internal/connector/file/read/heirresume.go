package read

import (
	"context"
	"path/filepath"
	"slices"
	"strings"

	"weir/internal/connector"
	"weir/internal/connector/text"
	"weir/stream"
)

// After a kill, sinks may have records that the log does not know of. Only the same generation gives these the same IDs again. A journal
// can always repeat it. Files can if they are the same ones in another folder.

// ResumePrevious implements connector.PositionMigrator.
func (h heir) ResumePrevious(ctx context.Context, dir string, r connector.PartitionProgress) stream.Tap {
	t := h.files
	at, _ := parseMark(r.Position)
	form, s := formOf(r), h.spellingOf(r.Partition)
	moved := form == h.form && t.objects == nil && filepath.Base(r.Partition) == filepath.Base(t.partition) &&
		(r.Partition == t.partition || mayHaveMoved(dir, s.base(), h.spellingOf(t.partition).base()))
	switch {
	case form == ledgerGlob, form == ledgerBehind && at.how == 0:
		return h.follower(r)
	case !moved, len(s.patterns) != max(len(t.patterns), 1):
		return nil
	case form == ledgerBehind:
		if _, err := statRegular(t.path); err != nil {
			return nil
		}
		return renamed{StopAtEnd(&followTap{cfg: t.cfg, path: t.path}).(tailsTap), t.partition}
	case (at.name == "") != (t.patterns == nil && !t.cfg.Files):
		return nil
	}
	ledger, err := h.MergeHistories(ctx, dir, connector.PartitionProgress{Partition: t.partition}, []connector.PartitionProgress{{Partition: r.Partition, Ledger: r.Ledger}})
	if err != nil {
		return nil // The tap's own partition reports it.
	}
	return movedPass{beyond{t, ledger}, isGone(s.base())}
}

// renamed opens the only partition of a tap under any name.
type renamed struct {
	tailsTap
	partition string
}

func (t renamed) Open(ctx context.Context, _ string, at stream.Position) (stream.Reader, error) {
	return t.tailsTap.Open(ctx, t.partition, at)
}

func (t renamed) Again(ctx context.Context, _ string, first stream.Position) (stream.Reader, error) {
	return t.tailsTap.Again(ctx, t.partition, first)
}

// movedPass continues a pass that has begun in another folder.
type movedPass struct {
	beyond
	gone bool // That folder is not there any more.
}

func (t movedPass) Again(ctx context.Context, _ string, first stream.Position) (stream.Reader, error) {
	at, _, err := t.relocate(ctx, first)
	if err != nil {
		return nil, err
	}
	return t.beyond.Again(ctx, t.partition, at.append(nil))
}

func (t movedPass) Open(ctx context.Context, _ string, position stream.Position) (stream.Reader, error) {
	at, copied, err := t.relocate(ctx, position)
	if err != nil {
		return nil, err
	}
	r, err := t.beyond.Open(ctx, t.partition, at.append(nil))
	if err != nil || t.gone && !copied {
		return r, err
	}
	if err := r.(passReader).addsUp(ctx, at); err != nil {
		_ = r.Close() // Nothing was read.
		return nil, err
	}
	return r, nil
}

// relocate returns the place of a position among the files of today, and whether these are copies. Its file is the one whose path ends
// most alike, and must have the text that was read.
func (t movedPass) relocate(ctx context.Context, position stream.Position) (at place, copied bool, err error) {
	at, _ = parseMark(position) // Resume has checked it.
	files, _, err := t.files(t.partition, true, false)
	if at.name == "" || err != nil {
		return at, false, err
	}
	was := at.file()
	if len(files) == 0 {
		return at, false, text.ResetErrorf("%s is gone", was)
	}
	f := slices.MaxFunc(files, func(a, b found) int { return commonEnd(a.path, was) - commonEnd(b.path, was) })
	read := entry{size: at.offset, sum: at.progress().all}
	if strings.HasSuffix(at.name, "\x00") {
		read.size = toEnd
	}
	had, err := readKnown(ctx, t.cfg, nil, f.path, read)
	padded := had.end // The pass has added any missing last newline.
	padded.add([]byte{'\n'})
	same := t.cfg.Files || had.end.all == read.sum || padded.all == read.sum
	if err != nil || filepath.Base(f.path) != filepath.Base(was) || !same {
		return at, false, text.ResetErrorf("no file is the one that was read as %s", was)
	}
	at.name = strings.Replace(at.name, was, f.path, 1)
	if copied = f.changed > at.listed; copied {
		for _, f := range files {
			at.listed = max(at.listed, f.changed)
		}
	}
	return at, copied, nil
}

// commonEnd returns how many bytes two paths have in common at their ends.
func commonEnd(a, b string) (n int) {
	for n < min(len(a), len(b)) && a[len(a)-1-n] == b[len(b)-1-n] {
		n++
	}
	return n
}

// addsUp returns a reset unless the files that the pass takes for read have as much text as was read before a place. The times of
// copies do not tell which of them are new.
func (p *pass) addsUp(ctx context.Context, at place) error {
	var sum, padding int64
	for _, f := range p.before {
		all, err := readPrefix(ctx, p.tap.cfg, nil, f.path, 0, toEnd)
		if err != nil {
			return err
		}
		unread := all.end.offset
		if e := p.ledger.files[f.key]; e.size <= unread {
			unread -= e.size
		}
		if p.tap.cfg.Files { // A place counts files.
			unread = min(unread, 1)
		}
		sum += unread
		if all.line != all.end || all.end.offset == 0 {
			padding++
		}
	}
	within := at.offset
	if at.offset > 0 {
		within -= p.ledger.files[keyOf(at.file())].size
	}
	if missing := at.before - within - sum; sum > 0 && (missing < 0 || missing > padding) {
		return text.ResetErrorf("the files before %s are others than those that were read", at.file())
	}
	return nil
}
