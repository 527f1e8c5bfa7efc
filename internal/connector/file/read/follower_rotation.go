package read

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"weir/internal/connector/file/logrotate"
	"weir/internal/connector/text"
	"weir/stream"
)

// This file lets a follower, which reads a growing log, choose among the log's rotated files. It answers two questions:
//
//   - Which file comes after the one that was just read? See openNext.
//   - Which file holds the text before a stored position? See locateFile.
//
// Timestamps are unreliable for both, so the follower uses inodes and checksums. It relies on these fields:
//
//   - pos is its position. Despite its name, pos.ageCutoff holds no time here, but a logrotate.OlderFilesSummary, which
//     identifies the rotated files that came before the current file.
//   - prefix holds the first bytes of the current file, by which a copy of that file can be recognized.
//   - successor is the next file, opened in advance as soon as another file took the followed path, or nil.
//   - inGlob means that the followed path is one of several that a glob matches. A neighboring file with the same text
//     may then be a different log.
//
// ../DESIGN.md has the rules.

func inodeOf(info os.FileInfo) uint64 { return info.Sys().(*syscall.Stat_t).Ino }

// findCurrentFile looks among the rotated files for the one that the follower has been reading, and returns nil if it
// is not there. It accepts the same file as openFile, which may be nil, or else a copy of the text that was read.
func (fl *follower) findCurrentFile(files []*logrotate.File, openFile *inputFile) *logrotate.File {
	i := slices.IndexFunc(files, func(f *logrotate.File) bool { return openFile != nil && os.SameFile(f.Info, openFile.info) })
	if i < 0 && fl.pos.offset > 0 {
		olderFiles := logrotate.OlderFilesSummary(fl.pos.ageCutoff)
		_, newer, _ := olderFiles.SplitOlderNewer(files, nil, nil)
		if len(newer) > 0 && fl.matchesPrefix(newer[0].Prefix()) {
			return newer[0]
		}
		// Usual marks a conventional rotated name such as app.log.1, which an unrelated file is unlikely to have.
		i = slices.IndexFunc(files, func(f *logrotate.File) bool {
			return f.Usual && len(fl.prefix) > 0 && bytes.Equal(f.Prefix(), fl.prefix) && !olderFiles.Matches(f)
		})
	}
	if i < 0 {
		return nil
	}
	return files[i]
}

// nextFile is the file that a follower reads after its current one.
type nextFile struct {
	*inputFile
	olderFiles    logrotate.OlderFilesSummary // the rotated files that came before it
	isRotated     bool                        // it has already been rotated too
	isReplacement bool                        // it is at the followed path, and no rotation has renamed or compressed the current file
}

// openNext opens the oldest rotated file that is newer than the follower's, or else the file at the followed path.
// opened is the follower's file if that is still open. The error is errRetrySoon while a rotation is in progress.
func (fl *follower) openNext(opened *inputFile) (next nextFile, err error) {
	path := fl.path
	expected, _ := os.Stat(path) // Checked after opening: a rotation in between may hide the next file from the listing.
	all, err := fl.dirCache.ListRotated(fl.path)
	if err != nil && (opened != nil || err == errRetrySoon) { // The first file can be opened without a listing.
		return next, err
	}
	current := fl.findCurrentFile(all, opened)
	// wasReadByGlob, if set, tells whether the tap's glob has already read a rotated file under another name.
	older, newer, certain := logrotate.OlderFilesSummary(fl.pos.ageCutoff).SplitOlderNewer(all, current, fl.wasReadByGlob)
	if !certain && fl.successor == nil {
		fl.log.Warn("the files that were rotated earlier are gone: those with higher numbers count as older, and are not read", "file", fl.path)
	}
	wasPreserved := current != nil && (opened == nil || os.SameFile(current.Info, opened.info) || text.CompressionByName(current.Path) != "")
	next = nextFile{olderFiles: logrotate.SummarizeOlderFiles(older), isRotated: len(newer) > 0, isReplacement: len(newer) == 0 && !wasPreserved}
	if next.isRotated {
		path, expected = newer[0].Path, newer[0].Info
	}
	// Moved marks a file that was renamed or removed after it was listed.
	if slices.ContainsFunc(all, func(f *logrotate.File) bool { return f.Moved }) {
		return next, errRetrySoon
	}
	next.inputFile, err = fl.openLogFile(path, next.isRotated)
	if err == nil && (!os.SameFile(next.info, expected) || next.info.Size() < expected.Size()) {
		next.Close()
		return next, errRetrySoon
	}
	return next, err
}

// startNextFile switches to the next file, if that exists. The file that was opened when the rotation was noticed is
// used only if it no longer has any of the log's names. Otherwise it may have been copied and truncated since, and the
// copy has to be read first.
func (fl *follower) startNextFile() error {
	next := fl.successor
	if next == nil || fl.isStillInLog(next.inputFile) {
		opened, err := fl.openNext(fl.prevFile)
		if errors.Is(err, fs.ErrNotExist) && fl.prevFile != nil && !fl.prevFile.isLinked() {
			_ = fl.Close() // A deleted file occupies disk space while it is open.
		}
		if err != nil {
			return err
		}
		next = &opened
	} else {
		fl.successor = nil // Keep switchToFile from closing it.
	}
	if fl.onFileDone != nil && fl.pos.offset > 0 {
		fl.onFileDone(fileOffset{filePosition: fl.pos, birthTime: fl.birthTime})
	}
	// The new file may be the previous one, shortened or put back. Reading then continues at resumeOffset. trailingSum is
	// the checksum of the text just before the position.
	isPreviousFile := !next.isRotated && fl.resumeOffset > 0 && next.size >= fl.resumeOffset &&
		(fl.resumeOffset < fl.pos.offset || next.isReplacement && next.checksumAt(fl.resumeOffset) == fl.pos.trailingSum)
	fl.pos.offset, fl.pos.trailingSum = 0, trailingChecksum{}
	// Clear the state that describes the previous file: whether a run without follow stopped in it (atPassEnd), and the
	// checksum of its start (head).
	fl.pos.atPassEnd = false
	fl.pos.head = headChecksum{}
	fl.pos.ageCutoff = int64(next.olderFiles)
	if isPreviousFile {
		fl.pos.offset, _ = next.Seek(fl.resumeOffset, io.SeekStart) // After an error, the entire file is read.
		fl.pos.trailingSum = next.checksumAt(fl.pos.offset)
	}
	fl.resumeOffset = 0
	fl.prefix = nil
	fl.switchToFile(next.inputFile)
	return nil
}

// isStillInLog reports whether a file has the followed path or one of its rotated names. If in doubt, it reports true.
func (fl *follower) isStillInLog(in *inputFile) bool {
	files, err := fl.dirCache.ListRotated(fl.path)
	return err != nil || pathNamesFile(fl.path, in.info) || slices.ContainsFunc(files, func(f *logrotate.File) bool { return os.SameFile(f.Info, in.info) })
}

// openLogFile opens the followed file or a rotated one. Only a rotated file may be compressed.
func (fl *follower) openLogFile(path string, rotated bool) (*inputFile, error) {
	info, err := statRegular(path) // Opening a named pipe would block.
	// If the tap has read nothing yet, a path that is not a regular file is a mistake in the pipeline file.
	if info != nil && err != nil && fl.pos.inode == 0 && fl.pos.partitionOffset == 0 {
		return nil, &stream.ConfigError{Err: err}
	}
	if err != nil {
		return nil, err
	}
	in, err := openToFollow(fl.cfg, path)
	if err != nil || rotated || in.decoder == nil {
		return in, err
	}
	defer in.Close()
	format := "compressed"
	if in.parquetReader() != nil {
		format = "Parquet"
	}
	err = fmt.Errorf("%s is %s, so it cannot be followed: leave follow out, or read new files by a glob with watch: true", path, format)
	return nil, &stream.ConfigError{Err: err}
}

// locateFile opens the file that pos is in, and seeks to pos. It tries the inode first, which finds a renamed file, and
// then the text before pos, which finds a copy, compressed or not. It returns nil if there is no such file, and an
// error if that cannot be determined now.
func (fl *follower) locateFile() (*inputFile, error) {
	if fl.pos.inode == 0 {
		return nil, nil
	}
	atPath, statErr := statRegular(fl.path) // If the path is missing, its directory may just not be mounted yet.
	if statErr != nil && !errors.Is(statErr, fs.ErrNotExist) {
		return nil, statErr
	}
	if statErr == nil && inodeOf(atPath) == fl.pos.inode {
		in, err := fl.openIfMatching(fl.path)
		if in != nil || err != nil {
			return in, err
		}
	}
	hasInode := func(f *logrotate.File) bool { return inodeOf(f.Info) == fl.pos.inode }
	rotated, err := fl.dirCache.ListRotated(fl.path)
	files := rotated
	if err == nil && !(fl.inGlob && slices.ContainsFunc(rotated, hasInode)) {
		// The file may have been renamed to anything, so list all files in the directory.
		files, err = fl.dirCache.ListSiblings(fl.path, true)
	}
	if err != nil {
		return nil, err
	}
	if i := slices.IndexFunc(files, hasInode); i >= 0 {
		in, err := fl.openIfMatching(files[i].Path)
		if in != nil || err != nil {
			return in, err
		}
	}
	for _, f := range fl.candidateCopies(rotated, files) {
		in, _ := fl.openIfMatching(f.Path) // Unrelated files may be unreadable.
		switch {
		case in != nil:
			return in, nil
		case !pathNamesFile(f.Path, f.Info):
			return nil, errRetrySoon
		}
	}
	return nil, statErr
}

// candidateCopies returns the files that may hold the text before pos, the most likely first. The order keeps the
// follower from reading app.log.bak in place of an app.log that was copied from another machine. An older rotated file
// qualifies only if enough text was read to tell it apart (checksumPageBytes), since logs may start alike.
func (fl *follower) candidateCopies(rotated, all []*logrotate.File) []*logrotate.File {
	if fl.pos.offset == 0 {
		return nil
	}
	_, newer, _ := logrotate.OlderFilesSummary(fl.pos.ageCutoff).SplitOlderNewer(rotated, nil, nil)
	var compressed, atPath, others []*logrotate.File
	for _, f := range all {
		name := filepath.Base(f.Path)
		plain := logrotate.TrimCompressionExt(name)
		// f.Log is the base name of the followed file, such as app.log.
		stem, _, _ := strings.Cut(f.Log, ".")
		switch {
		case name == f.Log:
			atPath = append(atPath, f)
		case !strings.HasPrefix(name, stem), fl.inGlob && !slices.Contains(append(logrotate.PossibleOriginals(plain), plain), f.Log):
		case f.Usual && fl.pos.offset < checksumPageBytes:
		case plain != name && strings.HasPrefix(name, f.Log) && !f.Usual:
			compressed = append(compressed, f)
		default:
			others = append(others, f)
		}
	}
	return slices.Concat(newer, compressed, atPath, others)
}

// pathNamesFile reports whether path currently leads to file.
func pathNamesFile(path string, file os.FileInfo) bool {
	atPath, err := os.Stat(path)
	return err == nil && os.SameFile(atPath, file)
}

// matchesPrefix reports whether text starts like the follower's file, up to the length of the shorter one. After a
// restart, the follower has only a checksum to compare with.
func (fl *follower) matchesPrefix(text []byte) bool {
	if len(fl.prefix) == 0 {
		return fl.prefixChecksum.end > 0 && checksumPrefix(text[:min(len(text), int(fl.prefixChecksum.end))]) == fl.prefixChecksum
	}
	return len(text) > 0 && (bytes.HasPrefix(fl.prefix, text) || bytes.HasPrefix(text, fl.prefix))
}

// openIfMatching opens a file at pos if the text before pos matches the checksums. Otherwise it returns nil.
func (fl *follower) openIfMatching(path string) (*inputFile, error) {
	in, err := openToFollow(fl.cfg, path)
	if _, isOtherFormat := errors.AsType[*text.FormatError](err); isOtherFormat { // An unrelated file has reused the inode.
		return nil, nil
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil, errRetrySoon
	}
	if err != nil {
		return nil, err
	}
	if err = in.seekAndVerify(fl.pos, 0); err == nil {
		return in, nil
	}
	in.Close()
	// ErrReset means that the text does not match. A compressed file, which has a decoder, may still be incomplete.
	if errors.Is(err, stream.ErrReset) || in.decoder != nil {
		err = nil
	}
	return nil, err
}
