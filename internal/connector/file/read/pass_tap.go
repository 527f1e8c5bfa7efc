package read

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"weir/internal/base/platform"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/file/read/inputfile"
	"weir/internal/connector/file/read/readhistory"
	"weir/internal/connector/text"
	"weir/internal/record/linelimit"
	"weir/stream"
)

// This file lets a tap of files (filesTap) read only new input. Each generation of a partition is one pass over the files
// that the read history does not cover. Those files are called candidates, and one that the pass has decided to read is a
// task. A watched tap (cfg.Watch) keeps polling for more files, and starts a new pass when it finds some.
//
// The read history has an entry for each file, and is stored in the Raft log. A history that is too long for the log is
// truncated there, and only the node that has read the partition may have a complete copy.

// Input returns the file statistics of a partition, and whether the partition may have several files and waits for
// more. It implements stream.RereadTap.
func (t *filesTap) Input(partition string) stream.Input {
	if _, ours := t.BucketOfPartition(partition); !ours { // only checks that the partition belongs to this tap
		return stream.Input{}
	}
	return t.updateCounts(partition, func(in *stream.Input) { in.Several, in.Watched = t.Patterns != nil, t.Config.Watch })
}

// isReady reports whether a file may be read now. A watched local file must have been unchanged for a while (IsQuiet),
// and no process may have it open for writing. An object in an object store is always ready.
func (t *filesTap) isReady(f filelist.File) bool {
	return !t.Config.Watch || f.Object != nil || f.IsQuiet && !platform.IsOpenForWriting(f.Path)
}

// Unread reports whether the partition may have input that history does not cover. It decides from the listing alone,
// without reading a file. Unread implements stream.RereadTap.
func (t *filesTap) Unread(_ context.Context, partition string, history []byte) (bool, error) {
	if t.Config.Watch { // A watched partition is polled constantly, so skip the work if nothing has changed.
		l, err := t.Listing(false) // false accepts a recent listing instead of listing the files again.
		if err != nil || !t.lastPolls.changedSinceLastPoll(partition, l, history) {
			return false, err
		}
	}
	// Find the candidates. As above, a recent listing will do. The empty file name says that no file is partly read.
	nextPass, candidates, err := t.newPass(partition, history, false, "")
	// An empty file has a result only if results belong to single files.
	unread := slices.ContainsFunc(candidates, func(f filelist.File) bool { return (text.TracksEachFile(t.Config) || !f.IsEmpty) && t.isReady(f) })
	if _, isTruncated := errors.AsType[*readhistory.TruncatedError](err); isTruncated {
		unread, err = true, nil // The truncated history cannot tell, but the node that reads the partition may have the complete one.
	} else if err == nil && t.Config.Watch && len(nextPass.filesWithLostEntries) > 0 {
		// Some files that were read have lost their entries to truncation. Run a pass, which rebuilds the entries while those
		// files still exist.
		unread = true
	}
	if unread {
		t.lastPolls.Delete(partition)
		t.idleReasons.Delete(partition)
	} else if err == nil && t.Config.Watch {
		t.idleReasons.Store(partition, nextPass.idleReason())
	}
	return unread, err
}

// pollCache remembers, for each partition, the listing and history for which Unread last found nothing to read.
type pollCache struct{ sync.Map }

// changedSinceLastPoll reports whether the listing or the history differs from that of the previous call, and remembers
// both for the next. Histories are compared by the address of their first byte, which is cheaper than comparing contents.
func (c *pollCache) changedSinceLastPoll(partition string, l *filelist.Listing, history []byte) bool {
	type pollState struct {
		listing uint64
		history *byte
	}
	current := pollState{listing: l.Seq}
	if len(history) > 0 {
		current.history = &history[0]
	}
	last, _ := c.Swap(partition, current)
	return last != current
}

// ReadHistory returns the read history, extended by everything before position. It is called for a generation that cannot be
// continued, so that the next one skips what was read. It implements stream.RereadTap.
func (t *filesTap) ReadHistory(ctx context.Context, partition string, history []byte, position stream.Position) ([]byte, error) {
	from, err := filepos.Decode(position)
	if err != nil {
		return history, nil // Nothing is acked, or the position is unusable.
	}
	from = t.withFileName(from)
	p, candidates, err := t.newPass(partition, history, true, from.Name) // true lists the files afresh.
	if err != nil {
		return nil, err
	}
	from = p.verifyPosition(from)
	p.restoreAppendedFiles(ctx, from)
	// A position that a pass has written includes a progress: a checksum of all text before it, and the number of files left
	// to read. In a position from a reader that keeps no read history, filesLeft is negative.
	isPartlyRead := from.Offset > 0 && from.PassProgress().FilesLeft >= 0
	if isPartlyRead {
		p.recordPartialFile(from)
	}
	// Match the files with their history entries, even those that were rotated or whose entries were lost to truncation.
	if err := p.matchEntries(ctx); err != nil {
		return nil, err
	}
	for _, f := range candidates {
		switch {
		case f.Name < from.Name && p.wasListed(f, from):
			p.alreadyRead = append(p.alreadyRead, f)
		case f.Name == from.Name && from.Offset > 0 && f.IsRegular && !isPartlyRead:
			// The position is within this file, but lacks a progress, so the file's entry must be computed from its text.
			p.history.Files[f.PathHash], err = entryUpTo(ctx, t.Config, f, 0, from)
			if err != nil {
				return nil, err
			}
		}
	}
	// Encode the history. The argument true includes all files that the pass has recorded, so no position is needed.
	return p.ReadHistory(ctx, nil, true)
}

// entryUpTo returns the history entry of a file that was read from textStart up to pos. The entry needs a checksum of
// all that text. A position that a pass has written includes one, but that of another reader checksums only the last
// few KiB. If those still match, the entry takes the checksum of the file's current text.
func entryUpTo(ctx context.Context, cfg text.Config, f filelist.File, textStart int64, pos filepos.Position) (filepos.Entry, error) {
	e := f.PartialEntry(pos.Offset, pos.PassProgress().FullCRC)
	e.EventOverlap = pos.EventOverlap
	if pos.PassProgress().FilesLeft >= 0 {
		return e, nil
	}
	prefix, err := inputfile.ScanPrefix(ctx, cfg, nil, f.Path, textStart, pos.Offset)
	if prefix.End.Offset == pos.Offset && prefix.End.TrailingSum == pos.TrailingSum {
		e.CRC = prefix.End.FullCRC
		if len(prefix.Lookahead) == 0 { // Nothing follows the position, so the file was read to its end.
			e.StatHash = f.StatHash
		}
	}
	return e, err
}

// withFileName returns p with the name of its file, which the positions of a single-file tap omit.
func (t *filesTap) withFileName(p filepos.Position) filepos.Position {
	if t.Patterns == nil && !t.Config.Files {
		p.Name = t.Path
	}
	return p
}

// SkipHistory returns a tap that skips what the read history covers. It implements stream.RereadTap.
func (t *filesTap) SkipHistory(history []byte) stream.Tap { return incrementalTap{t, history} }

// incrementalTap is a filesTap that skips what earlier generations have read. The runner creates it through SkipHistory from
// the partition's read history, and each of its readers performs one pass over the files that are new or have changed.
type incrementalTap struct {
	*filesTap
	history []byte // encoded History
}

func (t incrementalTap) Open(ctx context.Context, partition string, position stream.Position) (stream.Reader, error) {
	return t.openPass(ctx, partition, position, false)
}

// Again reopens a partition from the start, with the same files as an earlier reader. first is the position after that
// reader's first record. Again implements stream.Comparer.
func (t incrementalTap) Again(ctx context.Context, partition string, first stream.Position) (stream.Reader, error) {
	return t.openPass(ctx, partition, first, true)
}

// openPass plans a pass and returns its reader. An empty position starts a new generation. Otherwise the reader resumes
// at position, or, with fromStart, repeats the generation whose first record ended there.
func (t incrementalTap) openPass(ctx context.Context, partition string, position stream.Position, fromStart bool) (stream.Reader, error) {
	from, err := t.parsePosition(position)
	if err != nil {
		return nil, err
	}
	if t.logsInputs() && len(position) == 0 {
		return t.startLoggedPass(ctx, partition, from)
	} else if t.logsInputs() {
		return t.resumeLoggedPass(ctx, partition, from, fromStart)
	}
	// List the files, after waiting for any log rotation in progress, and match them with their history entries.
	p, candidates, err := t.newPassAfterRotation(ctx, partition, from.Name)
	if err == nil {
		err = p.matchEntries(ctx)
	}
	if err != nil {
		return nil, err
	}
	if len(position) == 0 {
		// Check that the patterns match a file, unless the history shows that this node has read some. If the files are divided
		// among several partitions, the history may come from another node, which may have seen files where this one sees none.
		if (len(t.history) == 0 || t.IsPartitioned()) && !t.Config.Watch {
			_, _, err = t.listPartition(partition, false, true) // true makes a pattern without a match an error.
		}
		if len(t.history) == 0 && err == nil {
			err = p.forgetRows()
		}
		if err = errors.Join(err, p.planTasks(ctx, candidates, nil, false)); err != nil {
			return nil, err
		}
		if err := p.leaveOutDamaged(); err != nil {
			return nil, err
		}
		p.saveList()
		// Start at the beginning. ruleHash identifies the settings by which the text is split into records.
		return t.newPassReader(p, filepos.Position{RuleHash: from.RuleHash})
	}
	p.isResumed = true
	resumeFrom := p.verifyPosition(t.withFileName(from))
	p.restoreAppendedFiles(ctx, resumeFrom)
	if err := p.planTasks(ctx, candidates, &resumeFrom, fromStart); err != nil {
		return nil, err
	}
	if fromStart {
		return t.restartPass(ctx, p, resumeFrom)
	}
	if err := p.resumeAt(ctx, resumeFrom); err != nil {
		return nil, err
	}
	p.saveList()
	return t.newPassReader(p, from)
}

// restartPass returns a reader of the entire pass. first is the position after the first record of an earlier reader.
// If the files are no longer those that it saw, the error is a stream.ErrReset, which starts a new generation.
func (t incrementalTap) restartPass(ctx context.Context, p *pass, first filepos.Position) (stream.Reader, error) {
	if t.Config.Files && p.list != nil && p.list.length == first.PassProgress().FilesLeft+1 {
		p.insertGaps(p.list.length)
		return t.newPassReader(p, filepos.Position{RuleHash: first.RuleHash, Name: first.Name}) // The first file may be a gap now.
	}
	for i, f := range p.tasks {
		// The first file may have grown, provided that the position has a checksum of its start (head) to verify it with. If other
		// files follow it, it must be unchanged too.
		unchanged := p.wasListed(f.File, first)
		mayHaveGrown := f.Name == first.Name && first.Head.End > 0 && (first.PassProgress().FilesLeft <= 0 || unchanged)
		if !unchanged && !mayHaveGrown || !f.IsRegular {
			return nil, text.ResetErrorf("%s was added or changed since the files were listed", f.Path)
		}
		if mayHaveGrown {
			if err := p.tasks[i].verifyHead(t.Config, p.storeView, first); err != nil {
				return nil, err
			}
		}
	}
	got, err := t.firstRecordEnd(ctx, p, first, 0)
	// The flag --limit may have cut the original first block short. Read again line by line, up to where that block ended.
	if err == nil && got.PartitionOffset != first.PartitionOffset && linelimit.MayBeShortened(ctx) {
		got, err = t.firstRecordEnd(linelimit.WithSingleLineBlocks(ctx), p, first, first.PartitionOffset)
	}
	if err != nil {
		return nil, err
	}
	// Compare the two positions. Despite its name, the field inode holds the progress in the positions of a pass: the checksum
	// of the text and the number of files left.
	if got = t.withFileName(got); got.PartitionOffset != first.PartitionOffset ||
		first.Inode != 0 && got.Inode != first.Inode || got.Path() != first.Path() {
		return nil, text.ResetErrorf("the files begin with a different record than before")
	}
	// In an object store, the digests are hashes of the sets of finished and remaining objects.
	if p.storeView != nil && got.Digests != first.Digests {
		return nil, text.ResetErrorf("objects were added, removed or replaced since they were listed")
	}
	p.saveList()
	return t.newPassReader(p, filepos.Position{RuleHash: first.RuleHash})
}

// firstRecordEnd runs a copy of the pass, and returns the position after its first record. It reads further records
// until the position is at least minBytes into the partition.
func (t incrementalTap) firstRecordEnd(ctx context.Context, p *pass, first filepos.Position, minBytes int64) (filepos.Position, error) {
	passCopy := *p // The copy gets its own tap, so that the status does not count its files a second time.
	passCopy.tap, passCopy.tasks = &filesTap{Lister: &filelist.Lister{Config: t.Config, Patterns: t.Patterns}}, slices.Clone(p.tasks)
	passCopy.tap.Config.Log, passCopy.rowWriter = nil, nil
	r, err := t.newPassReader(&passCopy, filepos.Position{RuleHash: first.RuleHash})
	if err != nil {
		return filepos.Position{}, err
	}
	defer r.Close() // Nothing is written, so the error does not matter.
	for {
		_, position, _ := r.Next(ctx)
		pos, _ := filepos.Decode(position) // Without a record, the zero position fails the caller's comparison.
		if len(position) == 0 || pos.PartitionOffset >= minBytes {
			return pos, context.Cause(ctx)
		}
	}
}

// verifyHead checks that the file still starts with the text before the position first, and returns a stream.ErrReset
// if not. The earlier reader may have read a JSON file as plain text instead of converting it to lines. verifyHead
// records that in jsonConversion, so that the file is read the same way again. objects is nil for a local file.
func (t *fileTask) verifyHead(cfg text.Config, objects *inputfile.ObjectView, first filepos.Position) error {
	in, err := inputfile.Open(cfg, objects, t.Path)
	if err == nil {
		in, err = inputfile.SeekWithLegacyJSONFallback(cfg, objects, t.Path, in, first)
	}
	if err != nil {
		return err
	}
	defer in.Close()
	t.jsonConversion = in.JSONConversion
	return nil
}

// newPassReader returns the reader of the tasks of p, starting at from.
func (t incrementalTap) newPassReader(p *pass, from filepos.Position) (r stream.Reader, err error) {
	paths, names := make([]string, len(p.tasks)), make([]string, len(p.tasks))
	for i, task := range p.tasks {
		paths[i], names[i] = task.Path, task.Name
	}
	from.AgeCutoff = p.ageCutoff
	view := p.storeView // presents the objects of an object store as files; nil for local files
	if t.Config.Files {
		r = &wholeFileReader{tap: t.filesTap, names: names, pos: from, pass: p, storeView: view, stopRowWriter: p.rowWriter.start()}
	} else {
		src := &multiFileSource{paths: paths, names: names, pass: p, storeView: view}
		if r, err = t.newTextReader(src, from); err == nil && p.logged != nil {
			p.logged.Reader, p.logged.src, r = r, src, p.logged
		}
		if err == nil && p.mayDeferDamage() {
			r = &damageDeferringReader{Reader: r, src: src}
		}
	}
	switch {
	case err != nil && view != nil:
		view.Close()
		return nil, err
	case err != nil:
		return nil, err
	case view != nil:
		return objectReader{passReader{r, p}}, nil
	}
	return passReader{r, p}, nil
}

// parsePosition decodes a position and checks it against the tap's settings. An empty position is the start of the
// partition.
func (t *filesTap) parsePosition(position stream.Position) (p filepos.Position, err error) {
	if t.Config.Files {
		// Each file is one record, whatever the key "record-max" says, so the position is not checked against that setting.
		p, err = filepos.DecodeToResume(text.FramingRule{Cut: text.FrameFiles}, position)
	} else {
		decoded, _ := filepos.Decode(position) // DecodeToResume reports the error.
		p, err = filepos.DecodeToResume(t.defaultRule(), position, t.hashedSettings(decoded.RuleHash)...)
	}
	if err != nil {
		err = fmt.Errorf("open tap %s: %w", t.Partition, err)
	}
	return p, err
}
