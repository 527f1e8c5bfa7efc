package read

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"slices"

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
//  4. After the reader has stopped, Ledger returns the updated history.
//
// A generation can have several readers in turn: after a crash, a new one resumes at the position of the earlier
// reader. Sinks deduplicate by sequence number, so the new reader must give each number to the same record as before.
// Files that have appeared since are therefore left for the next generation. If the files have changed in any other way
// that could shift the numbers, the pass cannot resume. It fails with stream.ErrReset, and a new generation starts.
type pass struct {
	tap            *filesTap
	storeView      *objectView // set if the "files" are objects in a store such as S3; nil for local files
	partition      string
	listing        *fileListing
	files          []listedFile // the partition's files, in the order of reading
	list           *passList    // the files of the generation that the pass resumes; nil if it is new, or this node lacks the list
	initialHistory []byte       // the encoded history that the pass started with
	// filesWithLostEntries are files that were read, but whose entries were cut from initialHistory to fit the Raft log.
	filesWithLostEntries []listedFile
	oldEntries           map[uint64]historyEntry // entries of initialHistory, by path hash
	history              readHistory             // the history being built; it has entries only for files that still exist
	candidates           []listedFile            // files that initialHistory does not cover
	alreadyRead          []listedFile            // candidates that an earlier reader of this generation has finished; Ledger adds them to history
	tasks                []fileTask              // sorted by name
	// ageCutoff is a ctime that separates this generation's files from the next one's: every file that is left for the
	// next generation has a later ctime. Positions store it.
	ageCutoff int64

	// With `records: file`, rows holds what the file table had about each file when the pass was planned, by path.
	rows      map[string]tableRow
	rowWriter *rowWriter
	isResumed bool // an earlier reader has started the generation
	// logged is the pass's reader if its rows go to a sink with {input}. Such a pass has rows too.
	logged *loggingReader

	catalog   catalog // loaded by the first call of isNewInput
	rotations rotationFinder

	// digests holds the digests for the most recent position.
	digests       fileDigests
	digestedTasks int // number of tasks before that position, which digests no longer counts as remaining
	// metadataChanged lists the files that have a new fingerprint but the same text as before, such as an object that was
	// uploaded again. They get no task. A file moves from here to digests.finished once the position has passed it.
	metadataChanged []listedFile
}

// fileTask is a file that a pass reads. The zero value is a gap, which only uses up a sequence number.
type fileTask struct {
	listedFile
	from        checksummedOffset // where reading starts
	replaced    bool              // the file has other content than its history entry records
	earlier     historyEntry      // that entry
	isNewInput  bool              // the file is replaced, but repeats no lines
	isRepeated  bool              // the file is not known to be replaced, but some of its lines were sent before
	isRedone    bool              // the file has had outputs with {input}, which the task replaces
	isContinued bool              // the new text extends the last line or event that was read
	skipped     bool              // the file could not be opened
	started     bool              // the file has been opened and counted
	// jsonUnsplit turns off the conversion of JSON input to one document per line. It is set if a release before 0.4.0, which
	// lacked that conversion, began to read this file, because the position then refers to the unconverted text.
	jsonUnsplit bool
	result      *historyEntry // nil until the file has been read to its end
}

// passProgress is extra state in the position of a pass. It is packed into the position's inode field, so that the
// stored format stays compatible: releases without read histories ignore that field.
type passProgress struct {
	fullCRC          uint32 // CRC-32C of the current file up to the position
	filesLeft        int    // number of files after the current one; -1 if the position was stored without a passProgress
	inaccessibleDirs uint8  // number of paths that could not be listed because a directory was inaccessible
}

// hasFullCRC reports whether the position was stored with a passProgress, so that fullCRC is valid.
func (p passProgress) hasFullCRC() bool { return p.filesLeft >= 0 }

// filesLeftBits is the width of passProgress.filesLeft when packed. It allows 16 million files.
const filesLeftBits = 24

func (p passProgress) pack() uint64 {
	return uint64(p.fullCRC)<<32 | uint64(p.inaccessibleDirs)<<filesLeftBits | uint64(p.filesLeft+1)
}

func (p *filePosition) progress() passProgress {
	return passProgress{uint32(p.inode >> 32), int(p.inode&(1<<filesLeftBits-1)) - 1, uint8(p.inode >> filesLeftBits)}
}

// newPass lists a partition, and returns a pass without tasks and the files that the encoded history does not cover. It
// reads no file. With fresh, it does not reuse a recent listing. currentName is the file name in the position of an
// earlier reader of this generation, or "".
func (t *filesTap) newPass(partition string, encoded []byte, fresh bool, currentName string) (*pass, []listedFile, error) {
	// The node keeps its own copy of the history, from which entries that did not fit the Raft log can be restored.
	encoded = t.localHistory.restore(partition, encoded)
	old, err := decodeHistory(encoded)
	if err != nil {
		return nil, nil, err
	}
	files, l, err := t.listPartition(partition, fresh, false) // false: finding no file is not an error
	if err != nil {
		return nil, nil, err
	}
	view := t.newObjectView(files)
	files = inReadOrder(files, currentName)
	t.updateCounts(partition, func(in *stream.Input) { in.Files = len(files) })
	p := &pass{tap: t, storeView: view, partition: partition, listing: l, files: files, initialHistory: encoded, oldEntries: old.files,
		rowWriter: t.newRowWriter()}
	p.history.files = make(map[uint64]historyEntry, len(files))
	p.history.departed = old.departed // the entries of files that are no longer at their paths
	if old.lostEntries != nil {
		p.filesWithLostEntries, err = old.findFilesWithLostEntries(partition, files, currentName)
		if err != nil {
			return nil, nil, err
		}
		for _, f := range p.filesWithLostEntries {
			old.files[f.pathHash] = f.newEntry(0, 0) // A placeholder, which matchEntries replaces for a local file.
		}
	}
	if err := p.loadRows(old); err != nil {
		return nil, nil, err
	}
	p.selectCandidates(old)
	return p, p.candidates, nil
}

// selectCandidates copies the entries of the listed files to the new history, and fills in p.candidates.
func (p *pass) selectCandidates(old readHistory) {
	for _, f := range p.files {
		if e, known := old.files[f.pathHash]; known {
			// An object's statHash covers its version and size. If only the time differs, the same content was uploaded again. Store
			// the new fingerprint, so that the history still covers the object.
			if f.object != nil && e.statHash == f.statHash {
				e.fileFingerprint = f.fileFingerprint
				old.files[f.pathHash] = e
			}
			p.history.files[f.pathHash] = e
		}
		if !f.isRegular || !old.covers(f.fileFingerprint) || p.rows[f.path].overridesHistory {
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
		p.storeView.ctx = ctx
		p.retainUnlistedEntries(p.oldEntries) // Keep the entries of objects that may exist although the listing could not see them.
		var deleted []historyEntry
		for key, e := range p.oldEntries {
			if _, exists := p.history.files[key]; !exists {
				e.size = max(e.size, 1) // A placeholder has no size, and would be taken for an empty object.
				deleted = append(deleted, e)
			}
		}
		p.addDeparted(deleted...)
		return nil
	}
	for _, f := range p.filesWithLostEntries {
		f.rotationIdentity = rotationIdentityOf(f)
		if err := p.recordFileAsRead(ctx, f); err != nil {
			return err
		}
	}
	return p.matchRotatedFiles(ctx)
}

// recordPartialFile adds an entry for the file in which an earlier reader stopped. That file may have been rotated
// since.
func (p *pass) recordPartialFile(pos filePosition) {
	key := hashPath(pos.filePath())
	// The entry has a fingerprint that matches no file, the size and checksum of the text read so far, and the hashes that
	// identify the file after a rotation.
	//
	// Its last field, eventOverlap, counts bytes after the offset that were already emitted and must not be emitted again.
	// Such bytes exist if a log interleaves the lines of two multi-line events, one from stdout and one from stderr.
	e := historyEntry{fileFingerprint{key, pos.ageCutoff, 0}, pos.offset, pos.progress().fullCRC,
		rotationIdentity{p.oldEntries[key].inodeHash, hashLogPath(pos.filePath())}, pos.eventOverlap}
	if slices.ContainsFunc(p.candidates, func(f listedFile) bool { return f.pathHash == key && f.isRegular }) {
		p.history.files[key] = e
	}
	p.oldEntries[key] = e
}

// planTasks decides which candidates the pass reads. from is the position of an earlier reader of this generation, or
// nil. The records after it must keep their sequence numbers, so files that have appeared since are left for the next
// generation. With fromStart, the files that the earlier reader finished are read again.
func (p *pass) planTasks(ctx context.Context, candidates []listedFile, from *filePosition, fromStart bool) error {
	oldestDeferred := int64(math.MaxInt64) // oldest ctime among the files left for the next generation
	for _, f := range candidates {
		include := false
		switch {
		// On a fresh start, take each file that is ready. A watched file is not ready while it is still being written.
		case from == nil:
			include = p.tap.isReady(f)
		// The file sorts before the position. If the earlier reader has listed it, it is finished. Otherwise it is deferred.
		case f.name < from.name && !fromStart:
			if p.wasListed(f, *from) {
				p.alreadyRead = append(p.alreadyRead, f)
				continue
			}
		default:
			// Take the earlier reader's current file, and the files that it has listed. If its position has no passProgress, also
			// take any other file that is ready.
			include = f.name == from.name || p.wasListed(f, *from) || from.progress().filesLeft < 0 && p.tap.isReady(f)
		}
		if !include {
			oldestDeferred = min(oldestDeferred, f.ctime)
			continue
		}
		p.ageCutoff = max(p.ageCutoff, f.ctime)
		e, wasRead := p.history.files[f.pathHash]
		if err := p.addTask(ctx, f); err != nil {
			return err
		}
		if wasRead && p.mayMissCorrection(f, e) {
			return &stream.ConfigError{Err: fmt.Errorf("%s has changed, perhaps only in columns that an earlier run has skipped, "+
				"which weir cannot compare: run again with --update", f.path)}
		}
	}
	p.ageCutoff = max(0, min(p.ageCutoff, oldestDeferred-1))
	if from != nil {
		p.ageCutoff = max(p.ageCutoff, from.ageCutoff)
	}
	p.initDigests()
	return nil
}

// mayMissCorrection reports whether f has changed since e was recorded, and is not read again in full, although the checksum of
// e covers only some of the columns that the tap emits. It must follow addTask.
func (p *pass) mayMissCorrection(f listedFile, e historyEntry) bool {
	last := len(p.tasks) - 1
	isReadAgain := last >= 0 && p.tasks[last].path == f.path && p.tasks[last].from.offset == 0
	return text.IsWidened(p.tap.cfg) && f.ctime > e.ctime && !isReadAgain && IsParquet(f.path)
}

// addTask adds a task for the part of f that the history does not cover, if there is any.
func (p *pass) addTask(ctx context.Context, f listedFile) error {
	e, known := p.history.files[f.pathHash]
	if row := p.rows[f.path]; !known || !f.isRegular || row.overridesHistory {
		p.tasks = append(p.tasks, fileTask{listedFile: f, replaced: known && f.isRegular && e.statHash != f.statHash && row.Status != filetable.Redo})
		return nil
	}
	prefix, err := scanRecordedPrefix(ctx, p.tap.cfg, p.storeView, f.path, e)
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case errors.Is(err, fs.ErrPermission) && p.storeView != nil:
		p.tap.warnUnreadable(f.path, err)
		p.tap.setUnreadable(p.partition, f.path, unwrapPathError(err))
	case err != nil:
		return err
	// The file still starts with the recorded text. No bytes follow that text (lookahead is empty), and the reason is not a
	// failure to decompress them (damaged). So only the file's metadata has changed.
	case prefix.matches(e) && len(prefix.lookahead) == 0 && !prefix.damaged:
		p.history.files[f.pathHash], p.metadataChanged = f.newEntry(e.size, e.crc), append(p.metadataChanged, f)
	// The file has grown. That counts as a replacement if results belong to single files. A file that has not changed since a
	// reader stopped in it has not grown.
	case prefix.matches(e) && (!text.TracksEachFile(p.tap.cfg) || p.tap.hasPerInputSinks() && e.statHash == 0 && f.ctime <= e.ctime):
		from := prefix.resumeOffset()
		isContinued := warnIfContinued(p.tap.cfg, p.storeView, f.path, e.size, from.offset)
		from.eventOverlap = e.eventOverlap
		p.tasks = append(p.tasks, fileTask{listedFile: f, from: from, isContinued: isContinued})
	default:
		// Remember the old content, in case it reappears under another path.
		p.addDeparted(e)
		isNewInput := p.tap.isGuarded.Load() && !p.tap.hasPerInputSinks() && p.isNewInput(ctx, f, e)
		p.tasks = append(p.tasks, fileTask{listedFile: f, replaced: true, isNewInput: isNewInput, earlier: e})
	}
	return nil
}

// RereadFiles returns the replaced files that the pass reads from their start, and that may repeat earlier lines.
func (p *pass) RereadFiles() (paths []string) {
	for _, t := range p.tasks {
		if t.replaced && !t.isNewInput || t.isRepeated {
			paths = append(paths, t.path)
		}
	}
	return paths
}

// resumeAt makes the pass continue at from. It returns stream.ErrReset if the records after from might differ from those
// of the earlier reader, because sinks would drop them as duplicates.
func (p *pass) resumeAt(ctx context.Context, from filePosition) error {
	progress := from.progress()
	if p.tap.cfg.Files && p.list != nil && progress.filesLeft >= 0 {
		p.insertGaps(progress.filesLeft)
		return nil
	}
	filesLeft := 0
	current := -1
	for i, t := range p.tasks {
		if t.name == from.name {
			current = i
		} else if t.name > from.name {
			filesLeft++
		}
	}
	switch {
	case progress.filesLeft >= 0 && progress.filesLeft != filesLeft, p.storeView != nil && from.digests.remaining != p.digests.remaining:
		return text.ResetErrorf("files after %s were changed or removed since they were listed", from.filePath())
	case from.offset == 0:
		return nil
	case current < 0:
		return text.ResetErrorf("%s is gone or was read to its end", from.filePath())
	}
	t := &p.tasks[current]
	start := checksummedOffset{from.offset, from.trailingSum, progress.fullCRC, from.eventOverlap}
	// The current file may have changed since the earlier reader listed it. If it has grown, the records of all later files
	// would get other numbers, so it must be the last file. The text that was already read must also be the same, which
	// the checksum of widened rows cannot show.
	if t.isRegular && (progress.filesLeft < 0 || !p.wasListed(t.listedFile, from)) {
		if progress.filesLeft > 0 || text.IsWidened(p.tap.cfg) {
			return text.ResetErrorf("%s was changed since the files were listed", t.path)
		}
		prefix, err := scanRecordedPrefix(ctx, p.tap.cfg, p.storeView, t.path, historyEntry{size: from.offset, crc: progress.fullCRC})
		if err != nil {
			return err
		}
		start.fullCRC = prefix.end.fullCRC
		if prefix.resumeOffset().offset != from.offset || progress.filesLeft == 0 && progress.fullCRC != start.fullCRC {
			return text.ResetErrorf("%s was replaced after %d bytes of it were read", t.path, from.offset)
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
	p.tap.setUnreadable(p.partition, t.path, nil)
	if t.replaced && text.WarnsOfReplacement(p.tap.cfg) {
		text.Logger(p.tap.cfg).Warn("a file's content has changed since it was read: reading it from the beginning", "file", t.path)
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
	case t.replaced, t.isRedone && t.from.offset == 0:
		in.Replaced++
	case t.from.offset > 0:
		in.Resumed++
	default:
		in.New++
	}
}

// CountedFiles returns the statistics of the files that this reader has counted, and that a reader which resumes at
// position will count again. It implements connector.FileCounter.
func (p *pass) CountedFiles(position stream.Position) (in stream.Input) {
	acked, _ := decodePosition(position) // Without a position, no file is before it.
	for _, t := range p.tasks {
		if t.started && t.name >= acked.name {
			t.addToCounts(&in)
		}
	}
	return in
}

// isWatchedFileRemoved reports whether err, from opening the file of task i, means that a watched file was removed
// after it was listed. If so, it logs a warning.
func (p *pass) isWatchedFileRemoved(i int, err error) bool {
	if !p.tap.cfg.Watch || !errors.Is(err, fs.ErrNotExist) {
		return false
	}
	text.Logger(p.tap.cfg).Warn("a file was removed before it was read", "file", p.tasks[i].path)
	p.markSkippedInList(i)
	return true
}

// finishTask records that the file of task i was read to its end.
func (p *pass) finishTask(i int, size int64, crc uint32) {
	p.tasks[i].result = new(p.tasks[i].newEntry(size, crc))
}

// Ledger returns the encoded read history, including the files that were finished before position, or all files of the
// pass if done is set. It implements stream.LedgerReader.
func (p *pass) Ledger(ctx context.Context, position stream.Position, done bool) ([]byte, error) {
	if done && p.logged != nil {
		if err := p.logged.finishGeneration(ctx); err != nil {
			return nil, err
		}
	}
	acked, _ := decodePosition(position) // Without a position, no file is before it.
	for _, t := range p.tasks {
		if t.result != nil && (done || t.name < acked.name) {
			p.history.files[t.pathHash] = *t.result
		}
	}
	for _, f := range p.alreadyRead {
		// Recording a local file means reading all of it, so that waits until the pass is done.
		if !done && f.object == nil {
			break
		}
		if err := p.recordFileAsRead(ctx, f); err != nil {
			return nil, err
		}
	}
	if err := p.rowWriter.commit(); err != nil {
		return nil, err
	}
	p.history.oldestUnreadCtime = p.oldestUnreadCtime(done)
	updated := p.history.encode()
	if err := p.tap.localHistory.save(p.partition, p.initialHistory, updated); err != nil {
		text.Logger(p.tap.cfg).Warn("cannot save the list of read files in the data directory: the cluster stores as much of it as fits", "err", err)
	}
	return updated, nil
}

// oldestUnreadCtime returns the ctime of the oldest file that a later generation has to read, or 0 if there is none.
func (p *pass) oldestUnreadCtime(done bool) (ctime int64) {
	handled := make(map[uint64]bool) // includes files that were removed or changed in the meantime
	if done {
		for _, t := range p.tasks {
			handled[t.pathHash] = true
		}
		for _, f := range p.alreadyRead {
			handled[f.pathHash] = true
		}
	}
	for _, f := range p.candidates {
		if f.isRegular && !handled[f.pathHash] && p.history.files[f.pathHash].fileFingerprint != f.fileFingerprint && (ctime == 0 || f.ctime < ctime) {
			ctime = f.ctime
		}
	}
	return ctime
}

// recordFileAsRead checksums all of f and adds it to the history, unless it has changed since it was listed.
func (p *pass) recordFileAsRead(ctx context.Context, f listedFile) error {
	if !f.isRegular || p.finishByRow(f) {
		return nil
	}
	if f.object != nil { // A checksum would need a download, so a new version is read from its start.
		p.history.files[f.pathHash] = f.newEntry(0, 0)
		return nil
	}
	scan, err := scanPrefix(ctx, p.tap.cfg, p.storeView, f.path, 0, noLimit)
	if current, _, statErr := statFile(f.path); statErr != nil || current.fileFingerprint != f.fileFingerprint {
		return nil
	}
	// The file's old entry is about to be overwritten, and may describe content that has since been replaced. Remember that
	// content, in case it reappears under another path. An earlier reader may have done the same in addTask, but only in its
	// own memory.
	if e, known := p.history.files[f.pathHash]; known && err == nil {
		p.addDeparted(e)
	}
	if err == nil {
		p.history.files[f.pathHash] = f.newEntry(scan.end.offset, scan.end.fullCRC)
	}
	return err
}

// passReader adds the methods of a pass, such as Ledger, to the reader of its records.
type passReader struct {
	stream.Reader
	*pass
}
