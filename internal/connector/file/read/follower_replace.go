package read

import (
	"bytes"
	"cmp"
	"io"
	"os"
	"slices"
	"time"

	"weir/internal/connector/file/logrotate"
	"weir/internal/connector/text"
)

// This file handles a followed file that is replaced, rewritten in place or shortened, without a rotation that
// preserves the old text. The follower compares the new content with what it has read. It continues at its offset if
// the text is the same, and otherwise reads the new file from its start.
//
// fl.file is the open file, and fl.successor is the file that has since taken its path. fl.prefix is a copy of the
// first bytes of fl.file, by which its text is recognized elsewhere. fl.readOffset counts the bytes read from the file,
// and fl.pos is the position from which the tap would resume. text.ErrRewind is not a failure: it tells the caller to
// discard the text that it has buffered beyond fl.pos, which will be read again.

// loadPrefix reads the start of the file into fl.prefix, if the follower has skipped that text rather than read it.
func (fl *follower) loadPrefix() {
	switch known := min(fl.readOffset, logrotate.PrefixBytes); {
	case int64(len(fl.prefix)) == known:
	case fl.file.decoder == nil:
		fl.prefix = fl.file.readTextAt(0, known)
	default:
		fl.prefix = (&logrotate.File{Path: fl.file.Name()}).Prefix()
	}
}

// continueInReplacement switches to the file that has replaced the current one, if that starts with the text read so
// far. rsync and editors replace files in this way. It returns text.ErrRewind if it has switched, and nil if the text
// differs.
func (fl *follower) continueInReplacement() error {
	next := fl.successor
	// trailingSum is the checksum of the last few KiB before the position.
	if !next.isReplacement || fl.pos.offset == 0 || next.checksumAt(fl.pos.offset) != fl.pos.trailingSum {
		return nil
	}
	_, err := next.Seek(fl.pos.offset, io.SeekStart)
	if err != nil {
		return fl.closeForSearch(err) // The next poll looks for the file again.
	}
	fl.successor = nil
	fl.switchToFile(next.inputFile)
	return text.ErrRewind
}

// finishGracePeriod stops reading a file whose path another file has taken. It is called after a grace period, in which
// programs that still have the old file open can finish writing. If the file was deleted, the follower first looks for
// a copy, which may have more of its text.
func (fl *follower) finishGracePeriod() error {
	switch {
	case fl.successor.isReplacement && fl.pos.offset > 0 && fl.successorRepeatsLines():
		fl.handleLostText()
	case !fl.file.isLinked() && fl.pos.offset > 0:
		in, _ := fl.locateFile() // Without a copy, nothing is missed.
		if in != nil {
			fl.switchToFile(in)
			return text.ErrRewind
		}
	}
	return fl.endFile()
}

// maxRepeatSearchBytes is how much of a file is searched for lines of the file that it has replaced.
const maxRepeatSearchBytes = 4 << 20

// successorRepeatsLines reports whether the successor appears to repeat text of the current file: it contains one of
// the last two lines that were read, or is a shortened version. If the current file is deleted, a successor that is too
// large to search counts too.
func (fl *follower) successorRepeatsLines() bool {
	content := fl.successor.readTextAt(0, maxRepeatSearchBytes)
	from := max(0, fl.pos.offset-checksumPageBytes)
	lines := slices.Collect(bytes.Lines(fl.file.readTextAt(from, fl.pos.offset-from)))
	if len(lines) > 1 {
		lines = lines[max(1, len(lines)-2):] // The first line may be a header.
	}
	inNext := func(line []byte) bool { return bytes.Contains(content, line) }
	isShortened := !fl.file.isLinked() && fl.successor.size > 0 && fl.matchesPrefix(content[:min(len(content), logrotate.PrefixBytes)])
	return isShortened || fl.successor.size >= maxRepeatSearchBytes && !fl.file.isLinked() || slices.ContainsFunc(lines, inNext)
}

// openShortenedFile opens the file at the followed path if it is shorter than what was read, and is empty or starts
// with the same text. Otherwise it returns nil.
func (fl *follower) openShortenedFile() *inputFile {
	in, err := openUncompressed(fl.path)
	if err != nil {
		return nil
	}
	if in.size < fl.pos.offset && bytes.HasPrefix(fl.prefix, in.readTextAt(0, logrotate.PrefixBytes)) {
		return in
	}
	in.Close()
	return nil
}

// mayBeRewriting reports whether the file may be getting its old text back, as under cp or rsync --inplace. That can
// take several polls, so the follower waits while the file keeps changing. Two timeouts for log rotation are reused: the
// wait ends after rotationGracePeriod without a change, or after the longer renamedGracePeriod in total. A follower
// that stops at the current end of the log (untilEnd) does not wait.
func (fl *follower) mayBeRewriting() bool {
	in := fl.openShortenedFile()
	if in == nil {
		return false
	}
	defer in.Close()
	fl.shrunkAt = cmp.Or(fl.shrunkAt, time.Now())
	// Each change of the file restarts the shorter timeout.
	if fl.graceStartedAt.Before(fl.shrunkAt) || !in.info.ModTime().Equal(fl.lastModTime) {
		fl.graceStartedAt, fl.lastModTime = time.Now(), in.info.ModTime()
	}
	return !fl.untilEnd && time.Since(fl.graceStartedAt) < rotationGracePeriod && time.Since(fl.shrunkAt) < renamedGracePeriod
}

// handleLostText is called when the text that was read up to fl.pos can no longer be found in any file. It sets the
// offset at which to start in the next file at the path, and logs that. A file that was merely shortened continues at
// its end. That is safe only if all of it can be compared with fl.prefix, or if it is a rotated file, since otherwise
// new lines may follow the point of truncation.
func (fl *follower) handleLostText() {
	fl.shrunkAt = time.Time{}
	fl.resumeOffset = 0
	if fl.pos.offset == 0 { // Nothing was read, so any copy is read in full.
		return
	}
	if in := fl.openShortenedFile(); in != nil {
		defer in.Close()
		if !fl.cfg.CSV && (in.size <= logrotate.PrefixBytes || logrotate.IsRotated(fl.path)) {
			fl.resumeOffset = in.size
		}
	}
	if fl.resumeOffset > 0 {
		fl.log.Info("a followed file was cut shorter: it continues at its end", "file", fl.path, "read", fl.readOffset, "size", fl.resumeOffset)
		return
	}
	fl.log.Warn("a followed file was truncated, replaced or removed, and no copy is beside it: its unread lines are lost, "+
		"and the file with its name is read again from the start", "file", fl.path, "read", fl.readOffset)
}

// mayBeTruncatedBeforeFirstRead reports whether the file may have been copied and truncated before any of it was read. No
// checksum could reveal that, so it goes by size and mtime.
func (fl *follower) mayBeTruncatedBeforeFirstRead() bool {
	if fl.file == nil || fl.readOffset > 0 {
		return false
	}
	atPath, err := os.Stat(fl.path)
	if err != nil || !os.SameFile(atPath, fl.file.info) {
		return false
	}
	return atPath.Size() < fl.file.size || fl.file.size == 0 && (atPath.Size() > 0 || !atPath.ModTime().Equal(fl.file.info.ModTime()))
}
