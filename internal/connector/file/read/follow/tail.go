package follow

import (
	"bytes"
	"context"
	"errors"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"slices"
	"time"

	"weir/internal/connector/badinput"
	"weir/internal/connector/file/logrotate"
	"weir/internal/connector/file/read/filecatalog"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/text"
	"weir/stream"
)

const (
	// prefixChecksumBytes is how many bytes at the start of a file are checksummed in order to recognize the file later.
	// That is enough for a line or two of a log, whose timestamps distinguish it from other files.
	prefixChecksumBytes = 256
	// renamedGracePeriod is how long a tap that follows a glob keeps reading a file that was renamed and gets no new text,
	// while no other file has taken its path.
	renamedGracePeriod = 10 * time.Second
)

// errRetrySoon makes a fileTail yield to the others although more text is expected soon, for example during a rotation.
// Unlike text.ErrWouldBlock, it does not cause an incomplete multi-line event, such as half a stack trace, to be
// emitted.
var errRetrySoon = logrotate.ErrInProgress

// fileTail, a "tail", is the non-blocking text.Source of one followed path. A tailReader polls many tails from one
// goroutine, and gives each a time slice that is limited by a quota of bytes. The tails' offsets are saved in the offset
// store, a table by path that is updated as records are acked.
//
// The embedded follower tracks the path through rotations. It is reading a file, or between two files, or searching
// (needsSearch) for the file that it was reading, which may have been renamed or copied. The tail joins the successive
// files into one text, so that a rotation does not split a multi-line event. The follower's position, pos, is therefore
// just after all text that was read, while the entries of pending track how much of each file has become records.
//
// If the tap follows a glob pattern, its tails are "within a glob" (inGlob), and a tailSet manages them. It lets only one
// tail own a file at a time. A tail that has finished with a file "retires" its offset: the set keeps it, so that a tail
// which meets the same file under a rotated name, such as app.log.1, continues from there.
type fileTail struct {
	follower
	reader   *tailReader
	splitter *text.PolledReader // splits the tail's text into records

	// pending has one entry for each file with text that is not in a record yet, oldest first. The last entry is that
	// of the follower's file, and may be empty.
	pending []pendingText
	// partialLineBytes counts the bytes read since the last newline.
	partialLineBytes int
	// needsFileEndSignal is set, for CSV and UTF-16, if text was read since the splitter was last told that a file has ended.
	needsFileEndSignal bool
	// storedOffsetStale is set if the offset store still names a different file for this path.
	storedOffsetStale bool
	// quota is the number of bytes left in the current time slice.
	quota int
	// awake is set while the tail is queued for a time slice. Otherwise the tail sleeps until its file changes.
	awake bool

	// The remaining fields are used only within a glob.
	done           bool        // the tail's text has ended
	missingSince   time.Time   // since when the path has been missing with no new text; zero otherwise
	delayedSince   time.Time   // since when the tail set has made this tail wait for its next file
	infoAtSleep    os.FileInfo // the file's metadata when the tail last went to sleep
	watch          int         // watch descriptor from platform.FileWatcher; 0 if the file is polled
	closesWhenIdle bool        // close the file while it has no new text, to save descriptors
}

// pendingText is text from one file that has been read, but is not in a record yet.
type pendingText struct {
	FileOffset      // where the text starts
	length     int  // in bytes
	padded     bool // the last byte is a newline that the file itself lacks

	consumed filecatalog.Entry // with `until: end`, describes the text of the file that has become records
}

func (p *pendingText) consumedID() filepos.TextID {
	return filepos.Departed{Size: p.Offset, TrailingSum: p.TrailingSum}.TextID()
}

// saveToCatalog stores what the tail has consumed of the given files.
func (t *fileTail) saveToCatalog(files []pendingText) {
	for i := range files {
		files[i].consumed.Save(t.cfg.LedgerDir)
		files[i].consumed = filecatalog.Entry{}
	}
}

// newFileTail returns a tail that resumes at from, or starts at the beginning if from is zero.
func newFileTail(r *tailReader, path string, from FileOffset) *fileTail {
	cfg := r.tap.cfg
	t := &fileTail{reader: r, follower: follower{path: path, cfg: cfg, log: r.log, startPos: &r.tap.startPos,
		idleReasons: &r.tap.idleReasons, pos: from.Position}}
	t.untilEnd = r.tap.untilEnd // with `until: end`, stop at the current end of the log
	if r.tap.globLister != nil {
		t.inGlob = true
		t.dirCache = &r.dirCache
		t.wasReadByGlob = func(f *logrotate.File) bool { return r.tailSet.canSkipRotatedFile(path, f) }
		// The size of a tap's blocks grows with PartitionOffset, the number of bytes that it has read. Start with a large
		// number, since tiny first blocks for each file would only cost time.
		t.pos.PartitionOffset = max(t.pos.PartitionOffset, text.MinReadBytes)
		cfg.Spread = nil // Remove the limiter that shrinks blocks so that all workers get some.
	}
	t.prefixChecksum = from.prefixChecksum
	// A stored offset of 0 in the file that is still at path does not prove that nothing was missed: the file may since have
	// been filled, copied and truncated. Treat such an offset as stale. The follower then starts between files, and so looks
	// for a rotated copy first.
	t.storedOffsetStale = from.Offset == 0 && hasInode(path, from.Inode)
	if from.Inode != 0 && !t.storedOffsetStale {
		t.needsSearch = true
		t.pending = []pendingText{{FileOffset: from}}
	}
	// EventOverlap says which lines after the offset were already emitted, as part of an earlier multi-line event.
	t.splitter = text.NewPolledReader(cfg, t, t.pos.PartitionOffset, from.EventOverlap, &r.buffers)
	return t
}

func (t *fileTail) newestPending() *pendingText { return &t.pending[len(t.pending)-1] }

// Read implements text.Source. It never blocks: it returns text.ErrWouldBlock if there is no more text, and errRetrySoon if
// the quota is used up or a rotation is in progress. At the end of a file, it supplies a missing final newline.
func (t *fileTail) Read(ctx context.Context, p []byte) (int, error) {
	for {
		switch betweenFiles := t.file == nil && !t.needsSearch; {
		case t.needsFileEndSignal && (betweenFiles || t.done):
			t.needsFileEndSignal = false
			t.partialLineBytes = 0
			return 0, text.ErrNextFile
		case t.partialLineBytes > 0 && (betweenFiles || t.done):
			t.partialLineBytes = 0
			t.newestPending().length++
			t.newestPending().padded = true
			return copy(p, "\n"), nil
		case t.done:
			return 0, io.EOF
		case t.quota == 0:
			return 0, errRetrySoon
		}
		n, err := t.readOrSwitchFile(ctx, p[:min(len(p), t.quota)])
		t.setPartialLine(n == 0 && t.partialLineBytes > 0) // for the tap's status: a line is waiting for its newline
		switch {
		case n > 0:
			t.addPendingText(p[:n])
			return n, nil
		case errors.Is(err, text.ErrNextFile), errors.Is(err, text.ErrRewind):
			continue
		case isPermanent(err), errors.Is(err, errRetrySoon):
			return 0, err
		// successor is the file that has taken the path, so a rotation is in progress.
		case t.successor != nil && err == nil:
			return 0, errRetrySoon
		case t.inGlob && (err == nil || errors.Is(err, fs.ErrNotExist)):
			if t.expireMissingFile() {
				continue
			}
			if t.untilEnd && !t.missingSince.IsZero() {
				return 0, errRetrySoon
			}
		case err != nil:
			t.reportReadError(err)
		}
		return 0, text.ErrWouldBlock
	}
}

// readOrSwitchFile reads from the current file. It may change files instead. It then returns text.ErrNextFile if the
// current file has ended, or text.ErrRewind if it has opened a file in which reading continues at pos.
func (t *fileTail) readOrSwitchFile(ctx context.Context, p []byte) (int, error) {
	if t.mayBeTruncatedBeforeFirstRead() {
		_ = t.Close() // Look for a rotated copy first.
	}
	if t.file == nil && !t.needsSearch {
		return 0, t.openNextFile()
	}
	// Time slices may be far apart, so pretend that the last read hit EOF, which makes poll check for truncation. A file with
	// a decoder, such as a compressed one, is exempt.
	t.sawEOF = t.file != nil && !t.file.IsDecoded()
	willRewind := t.rewindWhenFound
	n, err := t.poll(ctx, p)
	switch _, damaged := errors.AsType[*text.DamagedError](err); {
	case err == nil:
		t.clearReadError()
	case damaged && t.file != nil:
		if err = badinput.Report(ctx, err, nil); err == nil {
			err = t.endFile()
		}
	case errors.Is(err, text.ErrRewind):
		err = t.verifyFoundFile(willRewind)
	case t.inGlob && t.needsSearch && errors.Is(err, fs.ErrNotExist):
		t.needsSearch = false
		err = text.ErrNextFile
		// Nothing is lost if the tail was asleep, because it goes to sleep only at the end of its file.
		if t.infoAtSleep == nil && t.pos.Offset > 0 {
			t.log.Warn("a followed file is gone, and no copy is beside it: any unread lines are lost", "file", t.path, "read", t.pos.Offset)
		}
	}
	// If a file has ended without being kept as prevFile, it was lost rather than read to its end. A shorter copy may exist.
	// Retiring the offset leaves it with the tail set, where the tail that opens such a copy finds it.
	if t.inGlob && errors.Is(err, text.ErrNextFile) && t.prevFile == nil {
		lostOffset := t.newestPending().FileOffset
		lostOffset.Position = t.pos
		t.reader.tailSet.retire(lostOffset)
	}
	return n, err
}

// openNextFile opens the log's next file and, within a glob, acquires it from the tail set. On success it returns
// text.ErrRewind.
func (t *fileTail) openNextFile() error {
	set := t.reader.tailSet
	// The follower skips rotated files that were written before AgeCutoff. The set knows which files were read only from the
	// time trackedSince on, so a new tail skips any older ones.
	if set != nil && t.pos.AgeCutoff == 0 {
		t.pos.AgeCutoff = set.trackedSince
	}
	prevPos, prevPrefix, prevResumeOffset := t.pos, t.prefix, t.resumeOffset
	if err := t.startNextFile(); err != nil {
		return err
	}
	from := FileOffset{Position: t.pos, birthTime: t.birthTime, prefixChecksum: checksumPrefix(t.prefix)}
	if set != nil {
		if err := set.acquireFile(t, &from); err != nil {
			_ = t.Close()
			t.pos, t.prefix, t.resumeOffset = prevPos, prevPrefix, prevResumeOffset
			return err
		}
		t.pos = from.Position
		t.readOffset = from.Offset
		t.onlyNULs = from.Offset == 0 // nothing but NULs was read of this file so far
		t.loadPrefix()
	}
	t.pending = append(t.pending, pendingText{FileOffset: from})
	t.infoAtSleep = nil
	t.storedOffsetStale = true
	return text.ErrRewind
}

// verifyFoundFile is called when the follower's search has found a file that contains the text which the tail read last.
// That may be the original file or a copy. verifyFoundFile abandons the file if the match is likely to be a coincidence,
// and otherwise records its identity. readFromStart is set if the follower restarts at the beginning of that file.
func (t *fileTail) verifyFoundFile(readFromStart bool) error {
	pending, id := t.newestPending(), t.file.ID()
	set := t.reader.tailSet
	// The match may be a coincidence if no text was compared or, for an uncompressed file in a glob, possibly too little.
	weakEvidence := t.pos.Offset == 0 || set != nil && !t.file.IsDecoded()
	inodeReused := id.Inode == pending.Inode && id.BirthTime > 0 && pending.birthTime > 0 && t.file.Name() != t.path && weakEvidence
	// Suppose that this tail follows app.log.1, and now finds a longer file there that starts with the same text. That is the
	// next rotation of app.log, and the tail of app.log either owns it or will reach it later.
	isNextRotation := set != nil && t.file.Name() == t.path && t.file.Size > t.pos.Offset && len(set.tailsOfOriginalLogs(t.path)) > 0
	if id != pending.id() && (inodeReused || isNextRotation || set != nil && set.owners[id] != nil) {
		t.pos.Inode = pending.Inode
		return t.abandonFile()
	}
	if set != nil && id != pending.id() {
		delete(set.owners, pending.id())
		// Another file has replaced the one at the path. The old one may survive as a backup that the glob matches too, so retire
		// its offset, with the checksum of the text just before it (TrailingSum).
		if t.file.Name() == t.path {
			set.retire(FileOffset{Position: filepos.Position{Offset: t.pos.Offset, TrailingSum: t.pos.TrailingSum, Inode: pending.Inode},
				birthTime: pending.birthTime})
		}
		set.owners[id] = t
		t.storedOffsetStale = true
	}
	if readFromStart {
		pending.Position = t.pos
	}
	pending.Inode = id.Inode
	pending.birthTime = id.BirthTime
	return text.ErrRewind
}

// addPendingText adds p, which was just read, to the pending text and charges it to the quota.
func (t *fileTail) addPendingText(p []byte) {
	pending := t.newestPending()
	// The follower may have skipped NULs at the start of a sparse file.
	if pending.length == 0 {
		pending.Position = t.pos
	}
	if t.pos.Offset == 0 {
		pending.prefixChecksum = checksumPrefix(p)
	}
	pending.length += len(p)
	t.pos.Advance(p)
	t.quota -= len(p)
	isUTF16 := text.IsUTF16(t.cfg)
	t.needsFileEndSignal = t.cfg.CSV || isUTF16
	t.missingSince = time.Time{}
	if i := bytes.LastIndexByte(p, '\n'); i >= 0 {
		t.partialLineBytes = len(p) - i - 1
	} else {
		t.partialLineBytes += len(p)
	}
	if isUTF16 && t.partialLineBytes == 1 && p[len(p)-1] == 0 { // The zero is the second byte of a UTF-16 newline.
		t.partialLineBytes = 0
	}
}

// checksumPrefix returns the checksum of up to prefixChecksumBytes at the start of text.
func checksumPrefix(text []byte) filepos.HeadChecksum {
	text = text[:min(len(text), prefixChecksumBytes)]
	return filepos.HeadChecksum{End: int64(len(text)), CRC: crc32.Checksum(text, filepos.CRCTable())}
}

// expireMissingFile ends the current file, or the tail if it has none, once its path in a glob has been missing for a
// grace period. It reports whether it did so.
func (t *fileTail) expireMissingFile() bool {
	if _, err := os.Stat(t.path); !errors.Is(err, fs.ErrNotExist) {
		t.missingSince = time.Time{}
		return false
	}
	if t.missingSince.IsZero() {
		t.missingSince = time.Now()
	}
	// A deleted file gets the same short grace period as after a rotation. One that was only renamed gets a longer one.
	gracePeriod := rotationGracePeriod
	if t.file != nil && t.file.IsLinked() {
		gracePeriod = renamedGracePeriod
	}
	if t.untilEnd { // With `until: end`, wait only for a file that is still being written.
		gracePeriod = 0
		if t.file != nil && time.Since(t.file.Info.ModTime()) < rotationGracePeriod {
			gracePeriod = rotationGracePeriod
		}
	}
	switch {
	case time.Since(t.missingSince) < gracePeriod:
		return false
	case t.file != nil:
		_ = t.endFile() // Keep the tail, since later files of the log may exist under rotated names.
	default:
		t.done = true
	}
	return true
}

// Consume implements text.Source. It removes the bytes of one record from the pending text. It returns nil, since the
// tailReader builds the positions.
func (t *fileTail) Consume(p []byte) stream.Position {
	for i := range t.pending {
		pending := &t.pending[i]
		taken := p[:min(len(p), pending.length)]
		p = p[len(taken):]
		pending.length -= len(taken)
		if pending.padded && pending.length == 0 {
			taken = bytes.TrimSuffix(taken, []byte{'\n'})
		}
		start := pending.consumedID()
		pending.Advance(taken)
		if t.untilEnd && len(taken) > 0 {
			if pending.consumed.Path == "" {
				pending.consumed = filecatalog.Entry{Path: t.path, From: start, To: start}
			}
			pending.consumed.AddText(taken, pending.consumedID(), t.cfg.CSV)
		}
	}
	return nil
}

// queueOffsetUpdate queues the tail's offset as a change to the offset store. The change is attached to the next record.
// queueOffsetUpdate is called after each record, with madeRecord set, and at the end of the time slice.
func (t *fileTail) queueOffsetUpdate(madeRecord bool) {
	for len(t.pending) > 1 && t.pending[0].length == 0 {
		t.dropOldestPending()
	}
	if len(t.pending) == 0 || !madeRecord && !(t.storedOffsetStale && (t.inGlob || t.untilEnd)) {
		return
	}
	offset, key := t.pending[0].FileOffset, keySingleFile
	// Omit RuleHash, the hash of the framing settings. It serves to split text into the same records a second time, which a
	// tail never does. Also omit head, a checksum that only the first position of a generation needs.
	offset.RuleHash = 0
	offset.Head = filepos.HeadChecksum{}
	// Multi-line events can be interleaved, as those of stdout and stderr are in a container's log. Some lines after the
	// offset then already belong to earlier records. Store which, so that they are skipped after a restart.
	offset.EventOverlap = t.splitter.ConsumedAhead()
	if t.inGlob {
		key = t.path
	}
	t.encodedPos = offset.Append(t.encodedPos[:0])
	t.reader.changes.add(key, t.encodedPos)
	t.storedOffsetStale = false
}

// dropOldestPending removes the oldest entry of pending. It adds that file to the read history's list of departed files,
// those that have left their path. Within a glob, it also leaves the file's offset with the tail set.
func (t *fileTail) dropOldestPending() {
	old := t.pending[0].FileOffset
	t.saveToCatalog(t.pending[:1])
	t.pending = t.pending[1:]
	t.storedOffsetStale = true
	if old.Offset > 0 {
		t.reader.departed = t.reader.departed.WithFiles(filepos.MaxDeparted, old.AsDeparted(filepos.HashPath(t.path)))
		t.reader.changes.add(keyDeparted, filepos.DepartedList{old.AsDeparted(filepos.HashPath(t.path))}.Append(nil))
	}
	if t.inGlob && !slices.ContainsFunc(t.pending, func(p pendingText) bool { return p.id() == old.id() }) {
		delete(t.reader.tailSet.owners, old.id())
		t.reader.tailSet.retire(old)
	}
}

// Location implements text.Source.
func (t *fileTail) Location() (path string, offset int64) {
	for i := range t.pending {
		offset = t.pending[i].Offset
		if t.pending[i].length > 0 {
			break
		}
	}
	return t.path, offset
}

// FileOfNext returns the file that the next record comes from. It implements text.NumberedSource.
func (t *fileTail) FileOfNext(int) (string, bool) { return t.path, true }

// LineAt implements text.NumberedSource. It reports no line number, since counting the old lines of every log would
// delay the new ones.
func (t *fileTail) LineAt(context.Context, int64) int64 { return 0 }
