package follow

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"slices"
	"time"

	"weir/internal/connector/file/logrotate"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/file/read/inputfile"
	"weir/internal/connector/text"
	"weir/stream"
)

// This file handles log rotation for a tap that follows all files of a glob. Each path that the glob matches has its
// own reader, a fileTail, which works like "tail -F". The tailSet holds all these tails. A pattern such as *.log* also
// matches rotated names, so after app.log is renamed to app.log.1, two tails can reach the same file. These rules keep
// its lines from being read twice:
//
//  1. A file is owned by one tail at a time (tailSet.owners).
//  2. When the owner has finished with the file, the file is retired: the set keeps its offset for a while
//     (tailSet.retired).
//  3. A tail that opens a retired file continues at that offset.
//  4. A tail whose path looks like a rotated name (app.log.1) lets the tail of the original log (app.log) reach the
//     file first.
//
// Retired files are identified by inode. Separately, the tap keeps a list of departed files: those that it has read at
// some path, and that are no longer at that path. It recognizes them by checksums of their text instead.

const (
	// retiredOffsetTTL is the minimum time for which the offset of a retired file is kept.
	retiredOffsetTTL = time.Minute
	// originalTailTimeout bounds how long the tail of a rotated name waits for the tail of the original log, on top of
	// the time that copying the file may take.
	originalTailTimeout = 10 * time.Second
	// slowCopyBytesPerSecond is the speed that is assumed for a rotation that copies the log and then truncates it.
	slowCopyBytesPerSecond = 5 << 20
)

// isReadingFileAtPath returns the file that is now at the tail's path, and reports whether the tail is reading that very
// file. If not, the tail has yet to process a rotation or truncation.
func (t *fileTail) isReadingFileAtPath() (os.FileInfo, bool) {
	atPath, err := os.Stat(t.path)
	switch {
	case err != nil || atPath.Size() < t.readOffset:
		return nil, false
	case t.file == nil:
		// A tail sleeps while its file does not change, and may close the file meanwhile. needsSearch then says that it has a
		// file to find again. Compare with the file that it had when it went to sleep.
		return atPath, t.needsSearch && !t.awake && os.SameFile(atPath, t.infoAtSleep)
	}
	return atPath, os.SameFile(atPath, t.file.Info)
}

// acquireFile makes t the owner of the file that it has just opened. start is the offset at which t is about to read.
// acquireFile advances both start and the open file past any text that other tails have read.
//
// If another tail owns the file, acquireFile marks t as done and returns text.ErrNextFile, which signals the end of a
// file. It returns errRetrySoon while another tail may still turn out to be the owner.
func (set *tailSet) acquireFile(t *fileTail, start *FileOffset) error {
	id := start.id()
	if owner := set.owners[id]; owner != nil && owner != t {
		t.done = true
		return text.ErrNextFile
	}
	if prev, retired := set.retired[id]; retired {
		switch err := t.file.SeekAndVerify(prev.Position, 0); {
		case err == nil:
			start.advanceTo(prev)
			set.unretire(id)
			set.owners[id] = t
			return nil
		case !errors.Is(err, stream.ErrReset): // ErrReset means that the text is not what was read, so treat the file as new.
			return err
		}
	}
	if !t.file.IsDecoded() { // The file is plain text, and needs no decompression or conversion.
		originals := set.tailsOfOriginalLogs(t.path)
		if t.mustWaitFor(originals) {
			return errRetrySoon
		}
		// The file may be a copy that a rotation made of a log, and the log may already have been read beyond the end of the
		// copy. The copy then has nothing new, so skip to its end.
		if len(originals) > 0 && set.isFullyReadCopy(t.file) {
			start.advanceTo(OffsetAfterLastLine(t.file))
		}
		// The file that most recently departed from this path may have been moved back. If so, skip the text that was already
		// read. Do that only if t has no pending text, which is text that it has read but not yet put into a record.
		if departed := set.departedFrom(t.path); len(t.pending) == 0 && len(departed) > 0 && start.Offset == 0 {
			_, end := inputfile.LongestDepartedPrefix(context.Background(), text.Config{}, t.path, departed[len(departed)-1:])
			start.Offset, start.TrailingSum = end.Offset, end.TrailingSum
		}
		if _, err := t.file.Seek(start.Offset, io.SeekStart); err != nil {
			return err
		}
	}
	t.delayedSince = time.Time{}
	set.owners[id] = t
	return nil
}

// advanceTo moves o to the offset of other, but keeps the identity of o's own file. It also takes over the two checksums
// by which the text is recognized.
func (o *FileOffset) advanceTo(other FileOffset) {
	o.Offset = other.Offset
	o.TrailingSum = other.TrailingSum       // of the last few KiB before offset
	o.prefixChecksum = other.prefixChecksum // of the first bytes of the file
	o.AtPassEnd = other.AtPassEnd           // a pass stopped here at the end of the file, possibly within a line
}

// tailsOfOriginalLogs returns the tails of the logs of which path may be a rotation.
func (set *tailSet) tailsOfOriginalLogs(path string) (tails []*fileTail) {
	for _, original := range logrotate.PossibleOriginals(path) {
		if t := set.byPath[original]; t != nil {
			tails = append(tails, t)
		}
	}
	return tails
}

// mustWaitFor reports whether t must wait, because one of originals may still reach the file that t has opened. If t's
// path is app.log.1, originals holds the tail of app.log.
//
// Some rotations copy a log and then truncate it. Before the truncation, the copy looks like an unrelated file that
// happens to have the same text. The only way to tell them apart is to wait and see whether the log is truncated.
func (t *fileTail) mustWaitFor(originals []*fileTail) bool {
	if t.delayedSince.IsZero() {
		t.delayedSince = time.Now()
	}
	waited := time.Since(t.delayedSince)
	// Allow for the time that copying the file may take, plus the time for which a tail still reads a file after a rotation.
	copyTime := rotationGracePeriod + time.Duration(t.file.Size/slowCopyBytesPerSecond)*time.Second
	return slices.ContainsFunc(originals, func(other *fileTail) bool {
		if isPrefixOf(t.file, other.path) {
			return waited < copyTime
		}
		_, isCurrent := other.isReadingFileAtPath()
		// Wait for the other tail if it has yet to process a rotation: its path names another file, or the text before its
		// offset has changed.
		return !(isCurrent && hasChecksumAt(other.path, other.pos.Offset, other.pos.TrailingSum)) && waited < copyTime+originalTailTimeout
	})
}

// isPrefixOf reports whether the file at path appears to start with all the text of in. It compares only the last few
// KiB.
func isPrefixOf(in *inputfile.File, path string) bool {
	return hasChecksumAt(path, in.Size, in.ChecksumAt(in.Size))
}

// hasChecksumAt reports whether the text before offset in the file at path has the given checksum.
func hasChecksumAt(path string, offset int64, checksum filepos.TrailingChecksum) bool {
	in, err := inputfile.OpenUncompressed(path)
	if err != nil {
		return false
	}
	defer in.Close()
	return in.Size >= offset && in.ChecksumAt(offset) == checksum
}

// isFullyReadCopy reports whether in is a copy of a retired file that has already been read beyond the end of the copy.
// Such a copy has nothing new.
func (set *tailSet) isFullyReadCopy(in *inputfile.File) bool {
	prefix := in.ReadTextAt(0, prefixChecksumBytes)
	for _, prev := range set.retired {
		if in.Size < prev.Offset && prev.prefixChecksum.End > 0 &&
			checksumPrefix(prefix[:min(len(prefix), int(prev.prefixChecksum.End))]) == prev.prefixChecksum {
			return true
		}
	}
	return false
}

// canSkipRotatedFile reports whether f can be skipped. f is a rotated file of the log at logPath, for which no offset is
// stored. It can be skipped if a tail owns it or has read its text, or will read that text in the log itself.
func (set *tailSet) canSkipRotatedFile(logPath string, f *logrotate.File) bool {
	id := filelist.IDAt(f.Path, f.Info)
	if prev, retired := set.retired[id]; set.owners[id] != nil || retired && prev.Offset >= f.Info.Size() {
		return true
	}
	in, err := inputfile.OpenUncompressed(f.Path)
	if err == nil {
		defer in.Close()
	}
	if err == nil && in.Size > 0 && (isPrefixOf(in, logPath) || set.isFullyReadCopy(in)) {
		return true
	}
	departed := set.departedFrom(logPath)
	if len(departed) == 0 {
		return false
	}
	scan, _ := inputfile.ScanPrefix(context.Background(), text.Config{}, nil, f.Path, 0, inputfile.NoLimit) // The reader reports any error.
	return slices.ContainsFunc(departed, func(prev filepos.Departed) bool { return prev.MatchesTextUpTo(scan.End) })
}

// departedFrom returns the files that were read at path and are no longer there.
func (set *tailSet) departedFrom(path string) filepos.DepartedList {
	pathHash := uint32(filepos.HashPath(path))
	return slices.DeleteFunc(slices.Clone(set.reader.departed), func(prev filepos.Departed) bool { return prev.PathHash != pathHash })
}

// retire keeps the offset of a file that its tail has finished with, for any tail that opens it under another name.
func (set *tailSet) retire(offset FileOffset) {
	offset.RetiredAt = time.Now().Unix()
	set.retired[offset.id()] = offset
	set.reader.changes.add(retiredKey(offset.id()), offset.Append(nil))
	set.needsListing = true
}

func (set *tailSet) unretire(id filepos.FileID) {
	delete(set.retired, id)
	set.reader.changes.add(retiredKey(id), nil)
}

// expireRetired drops the offsets that were retired more than retiredOffsetTTL before listedAt, a time at which the
// glob's files were listed. The tails for those files must all have had the chance to open them, because until then they
// may need the offsets.
func (set *tailSet) expireRetired(listedAt time.Time) {
	for id, prev := range set.retired {
		if retiredAt := time.Unix(prev.RetiredAt+1, 0); listedAt.Sub(retiredAt) > retiredOffsetTTL {
			set.unretire(id)
			set.advanceTrackedSince(retiredAt.UnixNano())
		}
	}
}

// advanceTrackedSince moves set.trackedSince forward to the given time, in Unix nanoseconds. The new value is stored in
// the read history along with the next record. The set remembers every file that it has read only if the file was written
// after trackedSince. It cannot tell whether an older rotated file was read, so new tails skip such files.
func (set *tailSet) advanceTrackedSince(unixNanos int64) {
	set.trackedSince = max(set.trackedSince, unixNanos)
	set.reader.changes.add(keyTrackedSince, binary.AppendUvarint(nil, uint64(set.trackedSince)))
}
