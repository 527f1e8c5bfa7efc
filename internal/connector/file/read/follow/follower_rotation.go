package follow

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

	"weir/internal/base/fileformat"
	"weir/internal/connector/file/logrotate"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/file/read/inputfile"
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
//   - path is the followed path, such as app.log.
//   - pos is its position. Despite its name, pos.AgeCutoff holds no time here, but a logrotate.OlderFilesSummary, which
//     identifies the rotated files that came before the current file.
//   - prefix holds the first bytes of the current file, by which a copy of that file can be recognized.
//   - successor is the next file, or nil. It is opened in advance, as soon as a new file appears at path.
//   - prevFile is the file that the follower has just finished, which stays open until it has found the next. It may be nil.
//   - inGlob means that the followed path is one of several that a glob matches. A neighboring file with the same text
//     may then be a different log.
//
// ../../DESIGN.md describes how rotations are handled.

// findCurrentFile looks among the rotated files for the one that the follower has been reading, and returns nil if it
// is not there. heldFile is that file if the follower still has it open, and is then looked up by inode. Otherwise, or if
// that fails, findCurrentFile looks for a copy, which starts with the same bytes.
func (fl *follower) findCurrentFile(files []*logrotate.File, heldFile *inputfile.File) *logrotate.File {
	i := slices.IndexFunc(files, func(f *logrotate.File) bool { return heldFile != nil && os.SameFile(f.Info, heldFile.Info) })
	if i < 0 && fl.pos.Offset > 0 {
		olderFiles := logrotate.OlderFilesSummary(fl.pos.AgeCutoff)
		_, newer, _ := olderFiles.SplitOlderNewer(files, nil, nil)
		if len(newer) > 0 && fl.matchesPrefix(newer[0].Prefix()) {
			return newer[0]
		}
		// f.Usual is set if f has a conventional rotated name such as app.log.1, which an unrelated file is unlikely to have.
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
	*inputfile.File
	olderFiles    logrotate.OlderFilesSummary // the rotated files that came before it
	isRotated     bool                        // it has already been rotated too
	isReplacement bool                        // it has simply replaced the current file at the path: no rotation renamed or compressed that one
}

// openNext opens the oldest rotated file that is newer than the follower's, or else the file at the followed path.
// heldFile is the follower's file if that is still open. The error is errRetrySoon while a rotation is in progress.
func (fl *follower) openNext(heldFile *inputfile.File) (next nextFile, err error) {
	path := fl.path
	// A rotation during this function could make the listing miss the next file. To detect that, note which file is at the path
	// now, and compare it below with the file that gets opened.
	wantInfo, _ := os.Stat(path)
	all, err := fl.dirCache.ListRotated(fl.path)
	if err != nil && (heldFile != nil || err == errRetrySoon) { // The first file can be opened without a listing.
		return next, err
	}
	current := fl.findCurrentFile(all, heldFile)
	// wasReadByGlob, if set, tells whether the tap's glob has already read a rotated file under another name.
	older, newer, certain := logrotate.OlderFilesSummary(fl.pos.AgeCutoff).SplitOlderNewer(all, current, fl.wasReadByGlob)
	if !certain && fl.successor == nil {
		fl.log.Warn("the files that were rotated earlier are gone: those with higher numbers count as older, and are not read", "file", fl.path)
	}
	wasPreserved := current != nil && (heldFile == nil || os.SameFile(current.Info, heldFile.Info) || fileformat.Compression(current.Path) != "")
	next = nextFile{olderFiles: logrotate.SummarizeOlderFiles(older), isRotated: len(newer) > 0, isReplacement: len(newer) == 0 && !wasPreserved}
	if next.isRotated {
		path, wantInfo = newer[0].Path, newer[0].Info
	}
	// f.Moved is set if a file turned out to have been renamed or removed since the listing, which is then out of date.
	if slices.ContainsFunc(all, func(f *logrotate.File) bool { return f.Moved }) {
		return next, errRetrySoon
	}
	next.File, err = fl.openLogFile(path, next.isRotated)
	if err == nil && (!os.SameFile(next.Info, wantInfo) || next.Info.Size() < wantInfo.Size()) {
		next.Close()
		return next, errRetrySoon
	}
	return next, err
}

// startNextFile switches to the next file, if that exists.
//
// It uses fl.successor only if that file is no longer at the followed path or at a rotated name, and so could not be found
// again. Otherwise it searches anew. A later rotation may have copied and truncated the successor, and the copy has to be
// read first.
func (fl *follower) startNextFile() error {
	next := fl.successor
	if next == nil || fl.isStillInLog(next.File) {
		found, err := fl.openNext(fl.prevFile)
		if errors.Is(err, fs.ErrNotExist) && fl.prevFile != nil && !fl.prevFile.IsLinked() {
			_ = fl.Close() // A deleted file occupies disk space while it is open.
		}
		if err != nil {
			return err
		}
		next = &found
	} else {
		fl.successor = nil // Keep switchToFile from closing it.
	}
	if fl.onFileDone != nil && fl.pos.Offset > 0 {
		fl.onFileDone(FileOffset{Position: fl.pos, birthTime: fl.birthTime})
	}
	// The next file may really be the previous one: either it was shortened, or it was removed from the path and has returned.
	// If either is possible, resumeOffset says where to continue in it. A file that has returned is recognized by TrailingSum,
	// the checksum of the text just before the position.
	isPreviousFile := !next.isRotated && fl.resumeOffset > 0 && next.Size >= fl.resumeOffset &&
		(fl.resumeOffset < fl.pos.Offset || next.isReplacement && next.ChecksumAt(fl.resumeOffset) == fl.pos.TrailingSum)
	if fl.continuesBackup(next) {
		isPreviousFile, fl.resumeOffset = true, fl.pos.Offset
	}
	if !next.isRotated {
		fl.copiedInode = 0
	}
	fl.pos.Offset, fl.pos.TrailingSum = 0, filepos.TrailingChecksum{}
	// Clear the state that describes the previous file. AtPassEnd says that a run that did not follow the log stopped at the
	// end of that file, and head is the checksum of the file's start.
	fl.pos.AtPassEnd = false
	fl.pos.Head = filepos.HeadChecksum{}
	fl.pos.AgeCutoff = int64(next.olderFiles)
	if isPreviousFile {
		fl.pos.Offset, _ = next.Seek(fl.resumeOffset, io.SeekStart) // After an error, the entire file is read.
		fl.pos.TrailingSum = next.ChecksumAt(fl.pos.Offset)
	}
	fl.resumeOffset = 0
	fl.prefix = nil
	fl.switchToFile(next.File)
	return nil
}

// isStillInLog reports whether a file has the followed path or one of its rotated names. If in doubt, it reports true.
func (fl *follower) isStillInLog(in *inputfile.File) bool {
	files, err := fl.dirCache.ListRotated(fl.path)
	return err != nil || filelist.PathNamesFile(fl.path, in.Info) || slices.ContainsFunc(files, func(f *logrotate.File) bool { return os.SameFile(f.Info, in.Info) })
}

// openLogFile opens the followed file or a rotated one. Only a rotated file may be compressed.
func (fl *follower) openLogFile(path string, rotated bool) (*inputfile.File, error) {
	info, err := filelist.StatRegular(path) // Opening a named pipe would block.
	// If the tap has read nothing yet, a path that is not a regular file is a mistake in the pipeline file.
	if info != nil && err != nil && fl.pos.Inode == 0 && fl.pos.PartitionOffset == 0 {
		return nil, &stream.ConfigError{Err: err}
	}
	if err != nil {
		return nil, err
	}
	in, err := inputfile.OpenToFollow(fl.cfg, path)
	if err != nil || rotated || !in.IsDecoded() {
		return in, err
	}
	defer in.Close()
	format := "compressed"
	if in.IsParquet() {
		format = "Parquet"
	}
	err = fmt.Errorf("%s is %s, so it cannot be followed: remove follow, or read new files by a glob with watch: true", path, format)
	return nil, &stream.ConfigError{Err: err}
}

// locateFile opens the file that pos is in, and seeks to pos. It tries the inode first, which finds a renamed file, and
// then the text before pos, which finds a copy, compressed or not. It returns nil if there is no such file, and an
// error if that cannot be determined now.
func (fl *follower) locateFile() (*inputfile.File, error) {
	if fl.pos.Inode == 0 {
		return nil, nil
	}
	atPath, statErr := filelist.StatRegular(fl.path) // If the path is missing, its directory may just not be mounted yet.
	if statErr != nil && !errors.Is(statErr, fs.ErrNotExist) {
		return nil, statErr
	}
	if statErr == nil && filelist.InodeOf(atPath) == fl.pos.Inode {
		in, err := fl.openIfMatching(fl.path)
		if in != nil || err != nil {
			return in, err
		}
	}
	hasInode := func(f *logrotate.File) bool { return filelist.InodeOf(f.Info) == fl.pos.Inode }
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
		case !filelist.PathNamesFile(f.Path, f.Info):
			return nil, errRetrySoon
		}
	}
	return nil, statErr
}

// candidateCopies returns the files that may hold the text before pos, the most likely first: newer rotated files,
// compressed copies, the file at the followed path, and the rest. If a log is copied to another machine, for example, its
// inode changes. Both app.log and app.log.bak may then hold the text, and the follower must choose app.log.
func (fl *follower) candidateCopies(rotated, all []*logrotate.File) []*logrotate.File {
	if fl.pos.Offset == 0 {
		return nil
	}
	_, newer, _ := logrotate.OlderFilesSummary(fl.pos.AgeCutoff).SplitOlderNewer(rotated, nil, nil)
	var compressed, atPath, others []*logrotate.File
	for _, f := range all {
		name := filepath.Base(f.Path)
		uncompressedName := logrotate.TrimCompressionExt(name)
		// f.Log is the base name of the followed file, such as app.log.
		stem, _, _ := strings.Cut(f.Log, ".")
		switch {
		case name == f.Log:
			atPath = append(atPath, f)
		// Skip a file whose name does not resemble the log's. Under a glob, similar names may be other logs, so the name must be
		// the log's with at most one part added.
		case !strings.HasPrefix(name, stem), fl.inGlob && !slices.Contains(append(logrotate.PossibleOriginals(uncompressedName), uncompressedName), f.Log):
		// Logs may start alike. Skip an older rotated file unless enough text was read to tell it from the current one.
		case f.Usual && fl.pos.Offset < filepos.ChecksumPageBytes:
		case uncompressedName != name && strings.HasPrefix(name, f.Log) && !f.Usual:
			compressed = append(compressed, f)
		default:
			others = append(others, f)
		}
	}
	return slices.Concat(newer, compressed, atPath, others)
}

// matchesPrefix reports whether start, the first bytes of some file, agrees with the first bytes of the follower's file, up
// to the length of the shorter one. After a restart, the follower has only a checksum to compare with.
func (fl *follower) matchesPrefix(start []byte) bool {
	if len(fl.prefix) == 0 {
		return fl.prefixChecksum.End > 0 && checksumPrefix(start[:min(len(start), int(fl.prefixChecksum.End))]) == fl.prefixChecksum
	}
	return len(start) > 0 && (bytes.HasPrefix(fl.prefix, start) || bytes.HasPrefix(start, fl.prefix))
}

// openIfMatching opens a file at pos if the text before pos matches the checksums. Otherwise it returns nil.
func (fl *follower) openIfMatching(path string) (*inputfile.File, error) {
	in, err := inputfile.OpenToFollow(fl.cfg, path)
	if _, isOtherFormat := errors.AsType[*text.FormatError](err); isOtherFormat { // An unrelated file has reused the inode.
		return nil, nil
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil, errRetrySoon
	}
	if err != nil {
		return nil, err
	}
	if err = in.SeekAndVerify(fl.pos, 0); err == nil {
		return in, nil
	}
	in.Close()
	// ErrReset means that the text does not match. Any error from a compressed file, which has a decoder, counts as a mismatch
	// too, because the compressor may still be writing that file.
	if errors.Is(err, stream.ErrReset) || in.IsDecoded() {
		err = nil
	}
	return nil, err
}
