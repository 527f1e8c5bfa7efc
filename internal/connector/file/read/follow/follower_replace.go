package follow

import (
	"bytes"
	"cmp"
	"io"
	"os"
	"slices"
	"time"

	"weir/internal/connector/file/logrotate"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/file/read/inputfile"
	"weir/internal/connector/text"
)

// This file handles a followed file that is replaced, rewritten in place or shortened, without a rotation that
// preserves the old text. The follower compares the new content with what it has read. It continues at its offset if
// the text is the same, and otherwise reads the new file from its start.
//
// The follower reads fl.file, and opens fl.successor as soon as another file has taken the path. It keeps the first
// bytes of fl.file in fl.prefix, so that it can recognize another file with the same text.
//
// The follower has read fl.readOffset bytes of the file. Its position, fl.pos, may be earlier, because it covers only the
// text that has become records. When the follower switches to another file with the same text, it continues at fl.pos. It
// then returns text.ErrRewind, which is not a failure: it tells the code that splits the text into records to discard
// what it has buffered beyond fl.pos.

// loadPrefix reads the start of the file into fl.prefix. That is necessary if the follower has started in the middle of
// the file, and so has never read its first bytes.
func (fl *follower) loadPrefix() {
	switch prefixLen := min(fl.readOffset, logrotate.PrefixBytes); {
	case int64(len(fl.prefix)) == prefixLen:
	case !fl.file.IsDecoded(): // The file is plain text.
		fl.prefix = fl.file.ReadTextAt(0, prefixLen)
	default: // The file must be decompressed, so open it a second time.
		fl.prefix = (&logrotate.File{Path: fl.file.Name()}).Prefix()
	}
}

// continueInReplacement switches to the file that has replaced the current one, if that starts with the text read so
// far. rsync and editors replace files in this way. It returns text.ErrRewind if it has switched, and nil if the text
// differs.
func (fl *follower) continueInReplacement() error {
	next := fl.successor
	// isReplacement is false if the successor comes from a log rotation. TrailingSum is the checksum of the last few KiB
	// before the position.
	if !next.isReplacement || fl.pos.Offset == 0 || next.ChecksumAt(fl.pos.Offset) != fl.pos.TrailingSum {
		return nil
	}
	_, err := next.Seek(fl.pos.Offset, io.SeekStart)
	if err != nil {
		return fl.closeForSearch(err) // Close the current file. The next poll searches for it again.
	}
	fl.successor = nil
	fl.switchToFile(next.File)
	return text.ErrRewind
}

// finishGracePeriod stops reading a file whose path another file has taken. It is called after a grace period, in which
// programs that still have the old file open can finish writing. If the file was deleted, a rotation tool may have
// copied or compressed it first. The follower then continues in that copy, which may have more text. Otherwise endFile
// makes the next poll move on to the successor.
func (fl *follower) finishGracePeriod() error {
	switch {
	// The successor seems to be an edited version of the current file, so the position does not apply to it.
	case fl.successor.isReplacement && fl.pos.Offset > 0 && fl.successorRepeatsLines():
		fl.handleLostText()
	case !fl.file.IsLinked() && fl.pos.Offset > 0:
		in, _ := fl.locateFile() // If no copy is found, the current file simply ends here.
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
	content := fl.successor.ReadTextAt(0, maxRepeatSearchBytes)
	from := max(0, fl.pos.Offset-filepos.ChecksumPageBytes) // Take the last lines from the 4 KiB before the position.
	lines := slices.Collect(bytes.Lines(fl.file.ReadTextAt(from, fl.pos.Offset-from)))
	if len(lines) > 1 {
		lines = lines[max(1, len(lines)-2):] // Never use the first line: it may be a header that every file has.
	}
	isInSuccessor := func(line []byte) bool { return bytes.Contains(content, line) }
	isShortened := !fl.file.IsLinked() && fl.successor.Size > 0 && fl.matchesPrefix(content[:min(len(content), logrotate.PrefixBytes)])
	return isShortened || fl.successor.Size >= maxRepeatSearchBytes && !fl.file.IsLinked() || slices.ContainsFunc(lines, isInSuccessor)
}

// openShortenedFile opens the file at the followed path if it is shorter than what was read, and is empty or starts
// with the same text. Otherwise it returns nil.
func (fl *follower) openShortenedFile() *inputfile.File {
	in, err := inputfile.OpenUncompressed(fl.path)
	if err != nil {
		return nil
	}
	if in.Size < fl.pos.Offset && bytes.HasPrefix(fl.prefix, in.ReadTextAt(0, logrotate.PrefixBytes)) {
		return in
	}
	in.Close()
	return nil
}

// mayBeRewriting reports whether the file may be short only because a tool such as cp or rsync --inplace has truncated
// it, and is writing the same text into it again. That can take several polls, so the follower waits while the file
// keeps changing. Two timeouts for log rotation are reused: the wait ends after rotationGracePeriod without a change, or
// after the longer renamedGracePeriod in total. A follower that stops at the current end of the log (untilEnd) does not
// wait.
func (fl *follower) mayBeRewriting() bool {
	in := fl.openShortenedFile()
	if in == nil {
		return false
	}
	defer in.Close()
	fl.shrunkAt = cmp.Or(fl.shrunkAt, time.Now())
	// The shorter timeout runs from graceStartedAt. Each change of the file restarts it.
	if fl.graceStartedAt.Before(fl.shrunkAt) || !in.Info.ModTime().Equal(fl.lastModTime) {
		fl.graceStartedAt, fl.lastModTime = time.Now(), in.Info.ModTime()
	}
	return !fl.untilEnd && time.Since(fl.graceStartedAt) < rotationGracePeriod && time.Since(fl.shrunkAt) < renamedGracePeriod
}

// handleLostText is called when the text that was read up to fl.pos can no longer be found in any file. It sets
// fl.resumeOffset, at which reading starts in the file that is now at the path, and logs its decision.
//
// That offset is normally 0. If the file was merely shortened, reading continues at its end, which avoids duplicates.
// But lines that were appended after the truncation would be skipped, so the follower does this only if it can rule
// them out: either the file is small enough to be compared with fl.prefix in full, or it has the name of a rotated file,
// to which nothing is appended. A CSV file is always read from its start.
func (fl *follower) handleLostText() {
	fl.shrunkAt = time.Time{}
	fl.resumeOffset = 0
	if fl.pos.Offset == 0 { // Nothing was read yet, so starting at offset 0 repeats nothing.
		return
	}
	if in := fl.openShortenedFile(); in != nil {
		defer in.Close()
		if !fl.cfg.CSV && (in.Size <= logrotate.PrefixBytes || logrotate.IsRotated(fl.path)) {
			fl.resumeOffset = in.Size
		}
	}
	if fl.resumeOffset > 0 {
		fl.log.Info("a followed file was truncated: continuing at its end", "file", fl.path, "read", fl.readOffset, "size", fl.resumeOffset)
		return
	}
	fl.log.Warn("a followed file was truncated, replaced or removed, and no copy is beside it: its unread lines are lost, "+
		"and the file with its name is read again from the start", "file", fl.path, "read", fl.readOffset)
}

// mayBeTruncatedBeforeFirstRead reports whether logrotate's copytruncate may have moved the file's text to a copy after
// the follower opened the file, but before it read anything. A truncation is normally detected by the checksum of the
// text that was read. There is no such text yet, so this function compares the size and the mtime.
func (fl *follower) mayBeTruncatedBeforeFirstRead() bool {
	if fl.file == nil || fl.readOffset > 0 {
		return false
	}
	atPath, err := os.Stat(fl.path)
	if err != nil || !os.SameFile(atPath, fl.file.Info) {
		return false
	}
	return atPath.Size() < fl.file.Size || fl.file.Size == 0 && (atPath.Size() > 0 || !atPath.ModTime().Equal(fl.file.Info.ModTime()))
}
