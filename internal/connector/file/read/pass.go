package read

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"slices"

	"weir/internal/connector/file/read/filecatalog"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/file/read/inputfile"
	"weir/internal/connector/file/read/readhistory"
	"weir/internal/connector/filetable"
	"weir/internal/connector/text"
	"weir/stream"
)

// pass is one generation of a partition: a single scan over a fixed set of files. It reads whatever the read history,
// the record of all earlier generations, does not cover. The history has an entry for each file, with the size and
// checksum of the text that was read. The entry also has the file's fingerprint, which shows that the file is unchanged
// without reading it. A fingerprint consists of the path's hash, the ctime, and statHash, a hash of inode, size and mtime.
//
// A pass has four steps:
//
//  1. newPass lists the files, and selects as candidates those whose fingerprints are not in the history.
//  2. matchEntries gives renamed and rotated files the history entries of their former paths.
//  3. planTasks compares the candidates with their entries, and decides where to start reading each.
//  4. After the reader has stopped, ReadHistory returns the updated history.
//
// A generation can have several readers in turn: after a crash, a new one resumes at the position of the earlier
// reader. Sinks deduplicate by sequence number, so the new reader must give each number to the same record as before.
// Files that have appeared since are therefore left for the next generation. If the files have changed in any other way
// that could shift the numbers, the pass cannot resume. It fails with stream.ErrReset, and a new generation starts.
type pass struct {
	tap            *filesTap
	storeView      *inputfile.ObjectView // set if the "files" are objects in a store such as S3; nil for local files
	partition      string
	listing        *filelist.Listing
	files          []filelist.File // the partition's files, in the order of reading
	list           *passList       // the files of the generation that the pass resumes; nil if it is new, or this node lacks the list
	initialHistory []byte          // the encoded history that the pass started with
	// filesWithLostEntries are files that were read, but whose entries were cut from initialHistory to fit the Raft log.
	filesWithLostEntries []filelist.File
	oldEntries           map[uint64]filepos.Entry // entries of initialHistory, by path hash
	history              readhistory.History      // the history being built; it has entries only for files that still exist
	candidates           []filelist.File          // files that initialHistory does not cover
	alreadyRead          []filelist.File          // candidates that an earlier reader of this generation has finished; ReadHistory adds them to history
	tasks                []fileTask               // sorted by name
	// ageCutoff is a ctime that separates this generation's files from the next one's: every file that is left for the
	// next generation has a later ctime. Positions store it.
	ageCutoff int64
	// earlierEnds has the text that an earlier reader of this generation has read of each file that has grown since, by path hash.
	earlierEnds map[uint64]filepos.TextID

	// With `records: file`, rows holds what the file table had about each file when the pass was planned, by path.
	rows      map[string]tableRow
	rowWriter *rowWriter
	isResumed bool // an earlier reader has started the generation
	// logged is the pass's reader if its rows go to a sink with {input}. Such a pass has rows too.
	logged *loggingReader

	// defersDamage lets the pass end at a damaged file. leftFiles has those that it leaves to later generations. See damaged.go.
	defersDamage bool
	leftFiles    []filelist.File

	catalog   filecatalog.Catalog // loaded by the first call of isNewInput
	rotations rotationFinder

	// digests holds the digests for the most recent position.
	digests       filepos.Digests
	digestedTasks int // number of tasks before that position, which digests no longer counts as remaining
	// metadataChanged lists the files that have a new fingerprint but the same text as before, such as an object that was
	// uploaded again. They get no task. A file moves from here to digests.finished once the position has passed it.
	metadataChanged []filelist.File
}

// fileTask is a file that a pass reads. The zero value is a gap, which only uses up a sequence number.
type fileTask struct {
	filelist.File
	from        filepos.ChecksummedOffset // where reading starts
	replaced    bool                      // the file has other content than its history entry records
	isNewInput  bool                      // the file is replaced, but repeats no lines
	isRepeated  bool                      // the file is not known to be replaced, but some of its lines were sent before
	isRedone    bool                      // the file has had outputs with {input}, which the task replaces
	isContinued bool                      // the new text extends the last line or event that was read
	skipped     bool                      // the file could not be opened
	started     bool                      // the file has been opened and counted
	// jsonConversion is that of the release which has started to read the file, since offsets count the converted text.
	jsonConversion inputfile.JSONConversion
	result         *filepos.Entry // nil until the file has been read to its end
}

// newPass lists a partition, and returns a pass without tasks and the files that the encoded history does not cover. It
// reads no file. With fresh, it does not reuse a recent listing. currentName is the file name in the position of an
// earlier reader of this generation, or "".
func (t *filesTap) newPass(partition string, encoded []byte, fresh bool, currentName string) (*pass, []filelist.File, error) {
	// The node keeps its own copy of the history, from which entries that did not fit the Raft log can be restored.
	encoded = t.localHistory.Restore(partition, encoded)
	old, err := readhistory.Decode(encoded)
	if err != nil {
		return nil, nil, err
	}
	files, l, err := t.listPartition(partition, fresh, false) // false: finding no file is not an error
	if err != nil {
		return nil, nil, err
	}
	view := t.newObjectView(files)
	files = filelist.InReadOrder(files, currentName)
	t.updateCounts(partition, func(in *stream.Input) { in.Files = len(files) })
	p := &pass{tap: t, storeView: view, partition: partition, listing: l, files: files, initialHistory: encoded, oldEntries: old.Files,
		rowWriter: t.newRowWriter()}
	p.history.Files = make(map[uint64]filepos.Entry, len(files))
	p.history.Departed = old.Departed // the entries of files that are no longer at their paths
	if old.LostEntries != nil {
		p.filesWithLostEntries, err = old.FindFilesWithLostEntries(partition, files, currentName)
		if err != nil {
			return nil, nil, err
		}
		for _, f := range p.filesWithLostEntries {
			old.Files[f.PathHash] = f.NewEntry(0, 0) // A placeholder, which matchEntries replaces for a local file.
		}
	}
	if err := p.loadRows(old); err != nil {
		return nil, nil, err
	}
	p.selectCandidates(old)
	return p, p.candidates, nil
}

// selectCandidates copies the entries of the listed files to the new history, and fills in p.candidates.
func (p *pass) selectCandidates(old readhistory.History) {
	for _, f := range p.files {
		if e, known := old.Files[f.PathHash]; known {
			// An object's statHash covers its version and size. If only the time differs, the same content was uploaded again. Store
			// the new fingerprint, so that the history still covers the object.
			if f.Object != nil && e.StatHash == f.StatHash {
				e.Fingerprint = f.Fingerprint
				old.Files[f.PathHash] = e
			}
			p.history.Files[f.PathHash] = e
		}
		if !f.IsRegular || !old.Covers(f.Fingerprint) || p.rows[f.Path].overridesHistory {
			p.candidates = append(p.candidates, f)
		}
	}
}

// matchEntries gives each file that was read before its history entry, even if the file has been rotated or the entry
// was cut from the history to fit the Raft log. Unlike newPass, it reads files.
func (p *pass) matchEntries(ctx context.Context) error {
	// Objects are never renamed. For one whose entry was cut, the placeholder from newPass is final, because a checksum
	// would need a download.
	if p.storeView != nil {
		p.storeView.Context = ctx
		p.retainUnlistedEntries(p.oldEntries) // Keep the entries of objects that may exist although the listing could not see them.
		var deleted []filepos.Entry
		for key, e := range p.oldEntries {
			if _, exists := p.history.Files[key]; !exists {
				e.Size = max(e.Size, 1) // A placeholder has no size, and would be taken for an empty object.
				deleted = append(deleted, e)
			}
		}
		p.addDeparted(deleted...)
		return nil
	}
	for _, f := range p.filesWithLostEntries {
		f.RotationIdentity = filelist.RotationIdentityOf(f)
		if err := p.recordFileAsRead(ctx, f); err != nil {
			return err
		}
	}
	return p.matchRotatedFiles(ctx)
}

// recordPartialFile adds an entry for the file in which an earlier reader stopped. That file may have been rotated
// since.
func (p *pass) recordPartialFile(pos filepos.Position) {
	key := filepos.HashPath(pos.Path())
	// The entry has a fingerprint that matches no file, the size and checksum of the text read so far, and the hashes that
	// identify the file after a rotation.
	//
	// Its last field, EventOverlap, counts bytes after the offset that were already emitted and must not be emitted again.
	// Such bytes exist if a log interleaves the lines of two multi-line events, one from stdout and one from stderr.
	e := filepos.Entry{Fingerprint: filepos.Fingerprint{PathHash: key, Ctime: pos.AgeCutoff}, Size: pos.Offset,
		CRC:              pos.PassProgress().FullCRC,
		RotationIdentity: filepos.RotationIdentity{InodeHash: p.oldEntries[key].InodeHash, LogPathHash: filelist.HashLogPath(pos.Path())}, EventOverlap: pos.EventOverlap}
	if slices.ContainsFunc(p.candidates, func(f filelist.File) bool { return f.PathHash == key && f.IsRegular }) {
		p.history.Files[key] = e
	}
	p.oldEntries[key] = e
}

// planTasks decides which candidates the pass reads. from is the position of an earlier reader of this generation, or
// nil. The records after it must keep their sequence numbers, so files that have appeared since are left for the next
// generation. With fromStart, the files that the earlier reader finished are read again.
func (p *pass) planTasks(ctx context.Context, candidates []filelist.File, from *filepos.Position, fromStart bool) error {
	oldestDeferred := int64(math.MaxInt64) // oldest ctime among the files left for the next generation
	for _, f := range candidates {
		include := false
		switch {
		// On a fresh start, take each file that is ready. A watched file is not ready while it is still being written.
		case from == nil:
			include = p.tap.isReady(f)
		// The file sorts before the position. If the earlier reader has listed it, it is finished. Otherwise it is deferred.
		case f.Name < from.Name && !fromStart:
			if p.wasListed(f, *from) {
				p.alreadyRead = append(p.alreadyRead, f)
				continue
			}
		default:
			// Take the earlier reader's current file, and the files that it has listed. If its position has no PassProgress, also
			// take any other file that is ready.
			include = f.Name == from.Name || p.wasListed(f, *from) || from.PassProgress().FilesLeft < 0 && p.tap.isReady(f)
		}
		if !include {
			oldestDeferred = min(oldestDeferred, f.Ctime)
			continue
		}
		p.ageCutoff = max(p.ageCutoff, f.Ctime)
		e, wasRead := p.history.Files[f.PathHash]
		if err := p.addTask(ctx, f); err != nil {
			return err
		}
		if wasRead && p.mayMissCorrection(f, e) {
			return &stream.ConfigError{Err: fmt.Errorf("%s has changed, perhaps only in columns that an earlier run has skipped, "+
				"which weir cannot compare: run again with --update", f.Path)}
		}
	}
	p.ageCutoff = max(0, min(p.ageCutoff, oldestDeferred-1))
	if from != nil {
		p.ageCutoff = max(p.ageCutoff, from.AgeCutoff)
	}
	p.initDigests()
	return nil
}

// mayMissCorrection reports whether f has changed since e was recorded, and is not read again in full, although the checksum of
// e covers only some of the columns that the tap emits. It must follow addTask.
func (p *pass) mayMissCorrection(f filelist.File, e filepos.Entry) bool {
	last := len(p.tasks) - 1
	isReadAgain := last >= 0 && p.tasks[last].Path == f.Path && p.tasks[last].from.Offset == 0
	return text.IsWidened(p.tap.Config) && f.Ctime > e.Ctime && !isReadAgain && inputfile.IsParquet(f.Path)
}

// addTask adds a task for the part of f that the history does not cover, if there is any.
func (p *pass) addTask(ctx context.Context, f filelist.File) error {
	e, known := p.history.Files[f.PathHash]
	if row := p.rows[f.Path]; !known || !f.IsRegular || row.overridesHistory {
		p.tasks = append(p.tasks, fileTask{File: f, replaced: known && f.IsRegular && e.StatHash != f.StatHash && row.Status != filetable.Redo})
		return nil
	}
	// An object that was uploaded again with the same version is not downloaded. Its entry may have no checksum of its content.
	if p.tap.Config.Files && f.Object != nil && f.Object.Version != "" && e.StatHash == f.StatHash {
		p.history.Files[f.PathHash], p.metadataChanged = f.NewEntry(e.Size, e.CRC), append(p.metadataChanged, f)
		return nil
	}
	prefix, err := inputfile.ScanRecordedPrefix(ctx, p.tap.Config, p.storeView, f.Path, e)
	if stream.ExitCode(err) == 65 && prefix.Matches(e) && (!p.tap.hasPerInputSinks() || p.mayDeferDamage()) {
		prefix.Damaged, err = true, nil // The damage directly follows the recorded text, so the reader will meet it too.
	}
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case errors.Is(err, fs.ErrPermission) && p.storeView != nil:
		p.tap.WarnUnreadable(f.Path, err)
		p.tap.setUnreadable(p.partition, f.Path, filelist.UnwrapPathError(err))
	case err != nil:
		return err
	// The file still starts with the recorded text. No bytes follow that text (lookahead is empty), and the reason is not a
	// failure to decompress them (damaged). So only the file's metadata has changed.
	case prefix.Matches(e) && len(prefix.Lookahead) == 0 && !prefix.Damaged:
		p.history.Files[f.PathHash], p.metadataChanged = f.NewEntry(e.Size, e.CRC), append(p.metadataChanged, f)
	// The file has grown. That counts as a replacement if results belong to single files. A file that has not changed since a
	// reader stopped in it has not grown.
	case prefix.Matches(e) && (!text.TracksEachFile(p.tap.Config) || p.tap.hasPerInputSinks() && e.StatHash == 0 && f.Ctime <= e.Ctime):
		from := prefix.ResumeOffset()
		isContinued := inputfile.WarnIfContinued(p.tap.Config, p.storeView, f.Path, e.Size, from.Offset)
		from.EventOverlap = e.EventOverlap
		p.tasks = append(p.tasks, fileTask{File: f, from: from, isContinued: isContinued})
	default:
		// Remember the old content, in case it reappears under another path.
		p.addDeparted(e)
		isNewInput := p.tap.isGuarded.Load() && !p.tap.hasPerInputSinks() && p.isNewInput(ctx, f, e)
		p.tasks = append(p.tasks, fileTask{File: f, replaced: true, isNewInput: isNewInput})
	}
	return nil
}

// RereadFiles returns the replaced files that the pass reads from their start, and that may repeat earlier lines.
func (p *pass) RereadFiles() (paths []string) {
	for _, t := range p.tasks {
		if t.replaced && !t.isNewInput || t.isRepeated {
			paths = append(paths, t.Path)
		}
	}
	return paths
}

// resumeAt makes the pass continue at from. It returns stream.ErrReset if the records after from might differ from those
// of the earlier reader, because sinks would drop them as duplicates.
func (p *pass) resumeAt(ctx context.Context, from filepos.Position) error {
	progress := from.PassProgress()
	if p.tap.Config.Files && p.list != nil && progress.FilesLeft >= 0 {
		p.insertGaps(progress.FilesLeft)
		return nil
	}
	filesLeft := 0
	current := -1
	for i, t := range p.tasks {
		if t.Name == from.Name {
			current = i
		} else if t.Name > from.Name {
			filesLeft++
		}
	}
	switch {
	case progress.FilesLeft >= 0 && progress.FilesLeft != filesLeft, p.storeView != nil && from.Digests.Remaining != p.digests.Remaining:
		return text.ResetErrorf("files after %s were changed or removed since they were listed", from.Path())
	case from.Offset == 0:
		return nil
	case current < 0:
		return text.ResetErrorf("%s is gone or was read to its end", from.Path())
	}
	t := &p.tasks[current]
	start := filepos.ChecksummedOffset{Offset: from.Offset, TrailingSum: from.TrailingSum, FullCRC: progress.FullCRC, EventOverlap: from.EventOverlap}
	// The current file may have changed since the earlier reader listed it. If it has grown, the records of all later files
	// would get other numbers, so it must be the last file. The text that was already read must also be the same, which
	// the checksum of widened rows cannot show.
	if t.IsRegular && (progress.FilesLeft < 0 || !p.wasListed(t.File, from)) {
		if progress.FilesLeft > 0 || text.IsWidened(p.tap.Config) {
			return text.ResetErrorf("%s was changed since the files were listed", t.Path)
		}
		prefix, err := inputfile.ScanRecordedPrefix(ctx, p.tap.Config, p.storeView, t.Path, filepos.Entry{Size: from.Offset, CRC: progress.FullCRC})
		if err != nil {
			return err
		}
		start.FullCRC = prefix.End.FullCRC
		if prefix.ResumeOffset().Offset != from.Offset || progress.FilesLeft == 0 && progress.FullCRC != start.FullCRC {
			return text.ResetErrorf("%s was replaced after %d bytes of it were read", t.Path, from.Offset)
		}
	}
	if current == 0 {
		t.from, t.replaced = start, false
	}
	return nil
}

// startTask counts task i in the tap's stats when its file is first opened.
func (p *pass) startTask(i int) {
	t := p.tasks[i]
	// A file can be opened twice. The reader opens the next files before it has emitted all records of the current one. If it
	// then abandons the current file because of bad input, it opens the next file again.
	if t.started {
		return
	}
	p.tap.setUnreadable(p.partition, t.Path, nil)
	if t.replaced && text.WarnsOfReplacement(p.tap.Config) {
		text.Logger(p.tap.Config).Warn("a file's content has changed since it was read: reading it from the beginning", "file", t.Path)
	}
	p.tasks[i].started = true
	if t.replaced && t.isNewInput {
		p.tap.countNewInput(p.partition)
	}
	p.tap.updateCounts(p.partition, t.addToCounts)
}

// addToCounts counts the task in a tap's file statistics, as a replaced, resumed or new file.
func (t fileTask) addToCounts(in *stream.Input) {
	switch {
	case t.replaced, t.isRedone && t.from.Offset == 0:
		in.Replaced++
	case t.from.Offset > 0:
		in.Resumed++
	default:
		in.New++
	}
}

// CountedFiles returns the statistics of the files that this reader has counted, and that a reader which resumes at
// position will count again. It implements connector.FileCounter.
func (p *pass) CountedFiles(position stream.Position) (in stream.Input) {
	acked, _ := filepos.Decode(position) // Without a position, no file is before it.
	for _, t := range p.tasks {
		if t.started && t.Name >= acked.Name {
			t.addToCounts(&in)
		}
	}
	return in
}

// isWatchedFileRemoved reports whether err, from opening the file of task i, means that a watched file was removed
// after it was listed. If so, it logs a warning.
func (p *pass) isWatchedFileRemoved(i int, err error) bool {
	if !p.tap.Config.Watch || !errors.Is(err, fs.ErrNotExist) {
		return false
	}
	text.Logger(p.tap.Config).Warn("a file was removed before it was read", "file", p.tasks[i].Path)
	p.markSkippedInList(i)
	return true
}

// finishTask records that the file of task i was read to its end.
func (p *pass) finishTask(i int, size int64, crc uint32) {
	p.tasks[i].result = new(p.tasks[i].NewEntry(size, crc))
	p.recordEnd(i, filepos.TextID{Size: size, Checksum: crc})
}

// ReadHistory returns the encoded read history, including the files that were finished before position, or all files of the
// pass if done is set. It implements stream.HistoryReader.
func (p *pass) ReadHistory(ctx context.Context, position stream.Position, done bool) ([]byte, error) {
	if done && p.logged != nil {
		if err := p.logged.finishGeneration(ctx); err != nil {
			return nil, err
		}
	}
	acked, _ := filepos.Decode(position) // Without a position, no file is before it.
	for _, t := range p.tasks {
		if t.result != nil && (done || t.Name < acked.Name) {
			p.history.Files[t.PathHash] = *t.result
		}
	}
	for _, f := range p.alreadyRead {
		// Recording a local file means reading all of it, so that waits until the pass is done.
		if !done && f.Object == nil {
			break
		}
		if err := p.recordFileAsRead(ctx, f); err != nil {
			return nil, err
		}
	}
	if err := p.rowWriter.commit(); err != nil {
		return nil, err
	}
	p.history.OldestUnreadCtime = p.oldestUnreadCtime(done)
	updated := p.history.Encode()
	if err := p.tap.localHistory.Save(p.partition, p.initialHistory, updated); err != nil {
		text.Logger(p.tap.Config).Warn("cannot save the list of read files in the data directory: the cluster stores as much of it as fits", "err", err)
	}
	return updated, nil
}

// oldestUnreadCtime returns the ctime of the oldest file that a later generation has to read, or 0 if there is none.
func (p *pass) oldestUnreadCtime(done bool) (ctime int64) {
	handled := make(map[uint64]bool) // includes files that were removed or changed in the meantime
	if done {
		for _, t := range p.tasks {
			handled[t.PathHash] = true
		}
		for _, f := range p.alreadyRead {
			handled[f.PathHash] = true
		}
		for _, f := range p.leftFiles {
			delete(handled, f.PathHash)
		}
	}
	for _, f := range p.candidates {
		if f.IsRegular && !handled[f.PathHash] && p.history.Files[f.PathHash].Fingerprint != f.Fingerprint && (ctime == 0 || f.Ctime < ctime) {
			ctime = f.Ctime
		}
	}
	return ctime
}

// recordFileAsRead checksums all of f and adds it to the history, unless it has changed since it was listed.
func (p *pass) recordFileAsRead(ctx context.Context, f filelist.File) error {
	if !f.IsRegular || p.finishByRow(f) {
		return nil
	}
	if end, hasGrown := p.earlierEnds[f.PathHash]; hasGrown {
		if e, known := p.history.Files[f.PathHash]; known {
			p.addDeparted(e)
		}
		p.history.Files[f.PathHash] = f.NewEntry(end.Size, end.Checksum)
		return nil
	}
	if f.Object != nil { // A checksum would need a download, so a new version is read from its start.
		p.history.Files[f.PathHash] = f.NewEntry(0, 0)
		return nil
	}
	scan, err := inputfile.ScanPrefix(ctx, p.tap.Config, p.storeView, f.Path, 0, inputfile.NoLimit)
	if current, _, statErr := filelist.Stat(f.Path); statErr != nil || current.Fingerprint != f.Fingerprint {
		return nil
	}
	// The file's old entry is about to be overwritten, and may describe content that has since been replaced. Remember that
	// content, in case it reappears under another path. An earlier reader may have done the same in addTask, but only in its
	// own memory.
	if e, known := p.history.Files[f.PathHash]; known && err == nil {
		p.addDeparted(e)
	}
	if err == nil {
		p.history.Files[f.PathHash] = f.NewEntry(scan.End.Offset, scan.End.FullCRC)
	}
	return err
}

// passReader adds the methods of a pass, such as ReadHistory, to the reader of its records.
type passReader struct {
	stream.Reader
	*pass
}
