package follow

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"sync/atomic"
	"time"

	"weir/internal/base/glob"
	"weir/internal/connector/badinput"
	"weir/internal/connector/file/logrotate"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/file/read/inputfile"
	"weir/internal/connector/text"
	"weir/stream"
)

const (
	// followPollInterval is how often the end of a file is polled. A person watching the output does not notice the
	// delay.
	followPollInterval = 200 * time.Millisecond
	// rotationGracePeriod is how long a file is still read after another has taken its name. A program that is notified
	// of a rotation by a signal keeps writing to the old file until it has reopened its log.
	rotationGracePeriod = 2 * time.Second
)

// follower supplies the bytes of a log that grows and is rotated, like `tail -F`. It polls one path, and reads the files
// that have that path in the order in which they were written. Its caller is a reader from package text, which splits
// the bytes into records, and reports each record back through Consume. The field pos is the position after the last
// such record.
//
// A follower is in one of three states:
//
//  1. Reading (file is set). At the end of the file, it checks whether the file was truncated, renamed or deleted. A
//     file that has lost its name is still read for a grace period.
//  2. Searching (needsSearch is set). After a restart, a truncation or a read error, it looks for the file that holds
//     the text before pos, which may be a renamed file or a copy.
//  3. Between files. It opens the oldest rotated file that it has not read, or else the file at path.
//
// Read controls its caller with two errors that are not failures. text.ErrNextFile means that a file has ended.
// text.ErrRewind means that reading restarts at pos, so buffered text must be dropped. A third error, stream.ErrReset,
// is called a reset. It tells weir that the text which was read before no longer exists.
type follower struct {
	path string
	cfg  text.Config
	log  *slog.Logger
	// startPos tells the tap where reading began. Until the first ack, the tap reports all text after it as its lag.
	startPos    *atomic.Pointer[filepos.Position]
	idleReasons *idleReasons // why the tap produces no records, for display in its status; shared with the tap

	// inGlob is set if the path is one of several that match a glob pattern. Another file in the directory that has the
	// same text may then be a different log, rather than a rotated copy of this one.
	inGlob bool
	// dirCache caches directory listings. It is shared by the followers of a glob, and nil otherwise.
	dirCache *logrotate.DirCache
	// wasReadByGlob, if set, reports whether the glob has read a rotated file under another name.
	wasReadByGlob func(*logrotate.File) bool

	// untilEnd is the setting "until: end", with which the follower stops at the current end of the log instead of waiting.
	untilEnd bool
	// stopAtInitialSize is set if untilEnd is, and file is the log's newest. The log then ends at the size that file had
	// when it was opened.
	stopAtInitialSize bool
	stopped           bool // Read has reached that end

	file        *inputfile.File // nil while searching or between files
	readOffset  int64           // bytes read of file
	onlyNULs    bool            // all of those bytes were NULs
	sawEOF      bool            // the last poll found no more text
	lastModTime time.Time       // the file's mtime at the last poll
	successor   *nextFile       // opened as soon as another file has taken the path; nil otherwise
	// graceStartedAt is the start of the grace period. After a rotation, that is when successor was opened. While nothing
	// is at path, it is when file was last seen to have a name, or to grow.
	graceStartedAt time.Time
	graceOffset    int64           // readOffset at graceStartedAt
	prevFile       *inputfile.File // the finished file, until the next one is opened; may be nil

	// prefix holds up to logrotate.PrefixBytes from the start of the file, by which a copy of the file is recognized.
	prefix []byte
	// prefixChecksum stands in for prefix after a restart, until the file is found again.
	prefixChecksum filepos.HeadChecksum
	// shrunkAt is when the file was first seen to be shorter than what was read.
	shrunkAt time.Time
	// resumeOffset is set when the follower gives up a file that was deleted or shortened. If the next file at path turns
	// out to be that same file, reading continues at this offset instead of at 0.
	resumeOffset int64
	// copiedInode is the inode of the file that was being read, if the follower has continued in a copy of it. Otherwise 0.
	copiedInode uint64

	needsSearch     bool  // the file of pos has to be found again
	resetIfMissing  bool  // if the search finds no file, reset instead of moving on; only for the first search
	rewindWhenFound bool  // read the file from its start once it is found, instead of continuing at pos
	readErr         error // the last logged reason for waiting; nil after a successful read
	hasPartialLine  bool  // the status shows that a line is waiting for its newline

	onFileDone func(FileOffset) // if set, called with the end of each file when the next one starts
	birthTime  int64            // creation time of the most recently opened file, which tells it from a later one with the same inode

	pos        filepos.Position // just after the last record
	encodedPos []byte           // reused buffer for the encoded pos
}

// Read implements text.Source. It blocks until there is new text, and retries after transient errors.
func (fl *follower) Read(ctx context.Context, p []byte) (int, error) {
	for !fl.stopped {
		if fl.mayBeTruncatedBeforeFirstRead() {
			_ = fl.Close() // Look for a rotated copy first.
		}
		n, err := fl.poll(ctx, p)
		fl.setPartialLine(n == 0 && fl.file != nil && fl.readOffset > fl.pos.Offset)
		// A compressed file that is corrupt cannot be read any further. Report it, and go on to the next file.
		if _, damaged := errors.AsType[*text.DamagedError](err); damaged && fl.file != nil {
			if err := badinput.Report(ctx, err, nil); err != nil {
				return 0, err
			}
			return 0, fl.endFile()
		}
		if err == nil {
			fl.clearReadError()
		}
		switch {
		case n > 0:
			return n, nil
		case errors.Is(err, text.ErrNextFile), errors.Is(err, text.ErrRewind), isPermanent(err):
			return 0, err
		case err != nil:
			fl.reportReadError(err)
		}
		// With untilEnd, stop now, unless a rotation is in progress. A successor or errRetrySoon indicates one.
		if fl.untilEnd && fl.successor == nil && err != errRetrySoon {
			break
		}
		if err := text.SleepIdle(ctx, followPollInterval); err != nil {
			return 0, err
		}
	}
	return 0, fl.signalEnd()
}

// isPermanent reports whether retrying cannot fix err: a configuration error, a reset, or bad data (exit code 65).
func isPermanent(err error) bool {
	_, isConfigErr := errors.AsType[*stream.ConfigError](err)
	return isConfigErr || errors.Is(err, stream.ErrReset) || stream.ExitCode(err) == 65
}

// clearReadError removes the error of reportReadError from the status.
func (fl *follower) clearReadError() {
	if fl.readErr != nil {
		fl.readErr = nil
		fl.idleReasons.Delete(fl.path)
	}
}

// reportReadError shows in the status why the tap is waiting, and logs each distinct error once.
func (fl *follower) reportReadError(err error) {
	if err != errRetrySoon && (fl.readErr == nil || fl.readErr.Error() != err.Error()) {
		fl.readErr = err
		fl.idleReasons.Store(fl.path, fmt.Sprintf("it cannot read %s: %v", glob.EscapeInvalidUTF8(fl.path), filelist.UnwrapPathError(err)))
		if fl.untilEnd {
			fl.log.Warn("cannot read an input: skipping it until a later run", "file", fl.path, "err", err)
		} else {
			fl.log.Warn("cannot read a followed file: waiting for it", "file", fl.path, "err", err)
		}
	}
}

// setPartialLine tells the status whether the file ends within a line.
func (fl *follower) setPartialLine(partial bool) {
	switch {
	case partial && !fl.hasPartialLine:
		fl.idleReasons.partialLineSince.Store(fl.path, time.Now())
	case !partial && fl.hasPartialLine:
		fl.idleReasons.partialLineSince.Delete(fl.path)
	}
	fl.hasPartialLine = partial
}

// poll reads without waiting. It returns 0 and nil if there is no new text.
func (fl *follower) poll(ctx context.Context, p []byte) (int, error) {
	if fl.needsSearch {
		return 0, fl.searchAndResume()
	}
	if err := fl.checkForTruncation(); err != nil {
		return 0, err
	}
	if fl.file == nil {
		if err := fl.startNextFile(); err != nil {
			return 0, err
		}
	}
	for !fl.reachedInitialSize() {
		// AtPassEnd means that pos is where an earlier run without "follow: true" reached the end of the file, possibly
		// within a line. Wait until the file has grown. continueAfterPass then moves back to the start of that line if
		// necessary. A file with a decoder, such as a compressed one, is not waited for.
		if fl.pos.AtPassEnd {
			if !fl.file.IsDecoded() && len(fl.file.ReadTextAt(fl.readOffset, 1)) == 0 {
				return 0, fl.handleEOF()
			}
			if err := fl.continueAfterPass(ctx); err != nil {
				return 0, fl.closeForSearch(err)
			}
		}
		n, err := fl.file.Read(p)
		if fl.readOffset == int64(len(fl.prefix)) {
			fl.prefix = append(fl.prefix, p[:min(n, logrotate.PrefixBytes-len(fl.prefix))]...)
		}
		fl.readOffset += int64(n)
		if fl.onlyNULs && n > 0 {
			if n = fl.skipLeadingNULs(p[:n]); n == 0 {
				continue
			}
		}
		switch _, damaged := errors.AsType[*text.DamagedError](err); {
		case n > 0:
			return n, nil
		case damaged:
			return 0, err
		case err != nil && err != io.EOF:
			return 0, fl.closeForSearch(err)
		}
		return 0, fl.handleEOF()
	}
	return 0, nil
}

// skipLeadingNULs skips the NULs at the start of a file. It moves the bytes after them to the front of p, and returns
// their number. Such NULs are a hole, left by a program that kept writing at its old offset after the file was
// truncated.
func (fl *follower) skipLeadingNULs(p []byte) int {
	rest := bytes.TrimLeft(p, "\x00")
	to := fl.readOffset - int64(len(rest))
	fl.onlyNULs = len(rest) == 0
	if fl.onlyNULs {
		fl.readOffset = fl.file.SkipHole(fl.readOffset)
		to = fl.readOffset
	}
	// A position includes a checksum of the bytes just before it. Make it cover the skipped NULs, as if they had been read.
	from := filepos.ChecksumStart(to, 0)
	fl.pos.Offset, fl.pos.TrailingSum = to, filepos.TrailingChecksum{}
	fl.pos.TrailingSum.Update(make([]byte, to-from), from)
	return copy(p, rest)
}

// switchToFile closes all open files, and makes in the current one. in must be positioned at pos.offset.
func (fl *follower) switchToFile(in *inputfile.File) {
	_ = fl.Close()
	fl.idleReasons.Delete(fl.path)
	fl.readErr = nil
	fl.file = in
	fl.birthTime = in.ID().BirthTime
	fl.stopAtInitialSize = fl.untilEnd && filelist.PathNamesFile(fl.path, in.Info)
	fl.readOffset = fl.pos.Offset
	fl.sawEOF = false
	fl.needsSearch = false
	fl.resetIfMissing = false
	fl.onlyNULs = fl.readOffset == 0
	fl.prefixChecksum = filepos.HeadChecksum{}
	fl.shrunkAt, fl.graceStartedAt = time.Time{}, time.Time{}
	fl.loadPrefix()
	fl.hasPartialLine = false
	fl.idleReasons.partialLineSince.Delete(fl.path)
	// PartitionOffset counts the bytes read across all of the log's files, so it is 0 only in the very first position.
	// That position also gets a checksum of the start of the file (head), which reveals later whether the file was
	// replaced.
	if fl.pos.PartitionOffset == 0 {
		fl.pos.Head = in.PeekHeadChecksum(0)
	}
	fl.pos.Inode = filelist.InodeOf(in.Info)
	if fl.pos.PartitionOffset == 0 {
		fl.startPos.Store(&filepos.Position{Inode: fl.pos.Inode, AgeCutoff: fl.pos.AgeCutoff})
	}
}

// handleEOF decides what to do at the current end of the file. A nil result means to keep polling the same file.
// Otherwise the result is text.ErrNextFile, text.ErrRewind or a failure.
func (fl *follower) handleEOF() error {
	// A compressed file does not grow.
	if fl.file.IsDecoded() {
		return fl.endFile()
	}
	info, err := fl.file.Stat()
	if err != nil {
		return fl.closeForSearch(err)
	}
	fl.sawEOF = true
	if info.Size() < fl.readOffset {
		return fl.handleTruncation()
	}
	atPath, err := filelist.StatRegular(fl.path)
	switch {
	case err == nil && os.SameFile(atPath, info):
		if fl.successor != nil { // The file has got its name back.
			fl.successor.Close()
			fl.successor = nil
		}
	case fl.successor != nil: // A rotation was seen earlier. Whatever is at the path by now is irrelevant.
		// If the new file starts with the text read so far, as after rsync or an editor has replaced it, switch to it now.
		err = fl.continueInReplacement()
		if err == nil && time.Since(fl.graceStartedAt) >= rotationGracePeriod {
			return fl.finishGracePeriod()
		}
		return err
	// Nothing is at the path. Restart the grace period if the file still has some name, or has grown.
	case errors.Is(err, fs.ErrNotExist) && (fl.file.IsLinked() || fl.graceStartedAt.IsZero() || fl.readOffset > fl.graceOffset):
		fl.graceStartedAt, fl.graceOffset = time.Now(), fl.readOffset
	case errors.Is(err, fs.ErrNotExist): // The file is deleted, but a writer may still have it open.
		if time.Since(fl.graceStartedAt) >= rotationGracePeriod {
			fl.resumeOffset = fl.pos.Offset // The file may be put back.
			return fl.endFile()
		}
	case err != nil:
		return err
	default:
		return fl.handleRotation(info)
	}
	return nil
}

// handleRotation is called when another file has taken the path, and starts the grace period. It opens the next file
// immediately, since that one may be removed while the current one is still being read.
func (fl *follower) handleRotation(info os.FileInfo) error {
	next, err := fl.openNext(fl.file)
	if err != nil {
		return err
	}
	fl.successor, fl.graceStartedAt = &next, time.Now()
	if next.isRotated {
		if time.Since(info.ModTime()) >= rotationGracePeriod {
			return fl.finishGracePeriod() // The next file was rotated too, and this one has been quiet since.
		}
		fl.graceStartedAt = fl.graceStartedAt.Add(-rotationGracePeriod) // Poll this file only once more.
	}
	return fl.continueInReplacement()
}

// checkForTruncation verifies, before reading more of a file that has changed since the last EOF, that it still has the
// text before pos. The file may have been truncated and have grown again, even within one tick of the file system's
// clock.
func (fl *follower) checkForTruncation() error {
	if !fl.sawEOF || fl.file == nil || fl.pos.Offset == 0 {
		return nil
	}
	fl.sawEOF = false
	info, err := fl.file.Stat()
	if err != nil {
		return fl.closeForSearch(err)
	}
	if info.Size() == fl.readOffset && info.ModTime().Equal(fl.lastModTime) {
		return nil
	}
	fl.lastModTime = info.ModTime()
	if err := fl.file.SeekAndVerify(fl.pos, 0); errors.Is(err, stream.ErrReset) {
		return fl.handleTruncation()
	} else if err != nil {
		return fl.closeForSearch(err)
	}
	if _, err = fl.file.Seek(fl.readOffset, io.SeekStart); err != nil {
		return fl.closeForSearch(err)
	}
	return nil
}

// endFile finishes the current file, so that the next poll opens its successor. It returns text.ErrNextFile.
func (fl *follower) endFile() error {
	fl.prevFile, fl.file = fl.file, nil
	return text.ErrNextFile
}

// closeForSearch closes the file and makes the next poll search for it, since a new handle may work where the old one
// failed. It returns err.
func (fl *follower) closeForSearch(err error) error {
	_ = fl.Close()
	fl.needsSearch = true
	return err
}

// handleTruncation continues in the copy that was made before the file was truncated, if there is one.
func (fl *follower) handleTruncation() error {
	if fl.pos.Offset == 0 {
		return fl.abandonFile()
	}
	_ = fl.closeForSearch(nil)
	return fl.searchAndResume()
}

// searchAndResume finds the file that holds the text before pos, and continues there with text.ErrRewind. If there is
// none, it moves on to the next file, or resets. An I/O error or errRetrySoon means that the search was inconclusive.
func (fl *follower) searchAndResume() error {
	in, err := fl.locateFile()
	switch {
	case err != nil:
		return err
	case in != nil:
		// Files that were rotated before the current one must not be read again. pos.AgeCutoff identifies them, either by a
		// time or, despite its name, by their checksums packed into one integer. If it holds a time, and the current file is
		// still at the path, then all rotated files are older, and their checksums can replace the time.
		if !logrotate.OlderFilesSummary(fl.pos.AgeCutoff).HasChecksums() && filelist.PathNamesFile(fl.path, in.Info) {
			fl.pos.AgeCutoff = int64(fl.dirCache.CurrentOlderFiles(fl.path))
		}
		if filelist.InodeOf(in.Info) != fl.pos.Inode && !filelist.PathNamesFile(fl.path, in.Info) {
			fl.copiedInode = fl.pos.Inode
		}
		fl.switchToFile(in)
		if fl.rewindWhenFound {
			err = fl.rewind()
		}
		return cmp.Or(err, text.ErrRewind)
	case fl.resetIfMissing:
		return text.ResetErrorf("cannot find the rotated copy of %s, of which %d bytes were read", fl.path, fl.pos.Offset)
	case fl.mayBeRewriting(): // cp or rsync --inplace may be writing the old text back.
		return errRetrySoon
	}
	return fl.abandonFile()
}

// abandonFile gives up on a file that cannot be found, and continues with the log's next file.
func (fl *follower) abandonFile() error {
	fl.handleLostText() // logs the loss, and sets resumeOffset
	_ = fl.Close()
	fl.needsSearch, fl.rewindWhenFound = false, false
	return text.ErrNextFile
}

// Consume implements text.Source. It advances pos past the bytes of one record, and returns the encoded position.
func (fl *follower) Consume(p []byte) stream.Position {
	fl.pos.Advance(p)
	fl.encodedPos = fl.pos.Append(fl.encodedPos[:0])
	return fl.encodedPos
}

// Endless reports that a followed log is unbounded. It implements text.UnboundedSource.
func (fl *follower) Endless() bool { return true }

func (fl *follower) Location() (string, int64) { return fl.path, fl.pos.Offset }

func (fl *follower) Close() error {
	for _, in := range []*inputfile.File{fl.file, fl.prevFile, cmp.Or(fl.successor, new(nextFile)).File} {
		if in != nil {
			in.Close()
		}
	}
	fl.file = nil
	fl.successor = nil
	fl.prevFile = nil
	return nil
}

// rewind returns to the start of the current file, and resets pos to the very first position. The file must therefore be
// the one in which this generation began to read the log.
func (fl *follower) rewind() error {
	in := fl.file
	var err error
	if in.IsDecoded() {
		in, err = inputfile.OpenToFollow(fl.cfg, in.Name())
	} else if _, err = in.Seek(0, io.SeekStart); err == nil {
		fl.file = nil // Keep switchToFile from closing it.
	}
	if err != nil {
		return fl.closeForSearch(err)
	}
	fl.pos.PartitionOffset = 0
	fl.pos.AtPassEnd = false
	fl.pos.Offset = 0
	fl.pos.TrailingSum = filepos.TrailingChecksum{}
	fl.rewindWhenFound = false
	fl.switchToFile(in)
	return nil
}

// continueAfterPass is called when a follower starts where a pass ended (fl.pos.AtPassEnd), and the file has grown. That
// position may be in the middle of a line. The follower moves to the offset at which another pass would resume, which
// may be the start of that line.
func (fl *follower) continueAfterPass(ctx context.Context) error {
	path := fl.file.Name()
	// Reread the text before the position, to find where its last complete line ends.
	scanned, err := inputfile.ScanPrefix(ctx, fl.cfg, nil, path, 0, fl.pos.Offset)
	switch {
	case err != nil:
		return err
	// TrailingSum is the checksum of the text just before an offset. If it differs, the path names another file by now.
	case scanned.End.TrailingSum != fl.pos.TrailingSum:
		fl.pos.AtPassEnd = false
		return nil
	}
	from := scanned.ResumeOffset()
	if len(scanned.Lookahead) > 0 { // The file has text after the position.
		inputfile.WarnIfContinued(fl.cfg, nil, path, scanned.End.Offset, from.Offset)
	}
	in, err := inputfile.OpenToFollow(fl.cfg, path) // Reopen, since a compressed file cannot seek backwards.
	if err != nil {
		return err
	}
	pos := fl.pos
	pos.Offset = from.Offset
	pos.TrailingSum = from.TrailingSum
	pos.AtPassEnd = false
	if err := in.SeekAndVerify(pos, 0); err != nil {
		in.Close()
		// The file has changed since the scan. Do not pass on stream.ErrReset, which would start a new generation. After any
		// other error, the follower just searches for its file again.
		return fmt.Errorf("%s has changed just now", path)
	}
	fl.file.Close()
	fl.file = in
	fl.pos = pos
	fl.readOffset = pos.Offset
	return nil
}

// FileOfNext implements text.NumberedSource for a followed log. It returns the name under which the current file was
// opened. While the follower is between two files of a rotation, it returns the name of the one that has just ended.
func (fl *follower) FileOfNext(int) (string, bool) {
	if in := cmp.Or(fl.file, fl.prevFile); in != nil {
		return in.Name(), true
	}
	return "", false
}

// LineAt implements text.NumberedSource.
func (fl *follower) LineAt(ctx context.Context, offset int64) int64 {
	in := cmp.Or(fl.file, fl.prevFile)
	return inputfile.LineNumberIfSameFile(ctx, in.Name(), in.Info, offset)
}
