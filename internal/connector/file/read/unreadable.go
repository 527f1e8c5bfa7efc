package read

import (
	"errors"
	"io/fs"
	"maps"
	"slices"
	"syscall"

	"weir/internal/base/glob"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
	"weir/stream"
)

// This file handles input that cannot be read. A tap first makes a listing of the files that match its glob patterns, and
// then reads them. A file that cannot be opened does not stop the others. The tap reports it in the status and gives it
// no entry in the read history (the record of what has been read), so a later run tries it again.

// Unreadable returns how many files and directories of a partition were skipped because they cannot be read, and
// describes the first of them. The node calls it to build the tap's status.
func (t *filesTap) Unreadable(partition string) (n int, example string) {
	t.inputStats.mu.Lock()
	defer t.inputStats.mu.Unlock()
	var path string
	for other, reason := range t.unreadable[partition] {
		if path == "" || other < path {
			path, example = other, glob.EscapeInvalidUTF8(other)+": "+reason.Error()
		}
	}
	return len(t.unreadable[partition]), example
}

// setUnreadable stores why a path cannot be read, for Unreadable. A nil reason removes the path.
func (s *inputStats) setUnreadable(partition, path string, reason error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if reason == nil {
		delete(s.unreadable[partition], path)
		return
	}
	if s.unreadable == nil {
		s.unreadable = make(map[string]map[string]error)
	}
	if s.unreadable[partition] == nil {
		s.unreadable[partition] = make(map[string]error)
	}
	s.unreadable[partition][path] = reason
}

// recordUnreadable stores those unreadable paths of a listing that belong to a partition. Files are assigned to partitions
// by the hash of their path, and bucket is the hash bucket of this partition. A tap that watches for new files lists them
// repeatedly, so it also forgets the paths that are no longer unreadable.
func (t *filesTap) recordUnreadable(partition string, bucket uint64, l *filelist.Listing) {
	if t.Config.Watch {
		t.inputStats.mu.Lock()
		maps.DeleteFunc(t.unreadable[partition], func(path string, _ error) bool { return l.Unreadable[path] == nil })
		t.inputStats.mu.Unlock()
	}
	for path, reason := range l.Unreadable {
		if t.BucketOfHash(filepos.HashPath(path)) == bucket {
			t.setUnreadable(partition, path, reason)
		}
	}
}

// skipOnOpenError reports whether the pass continues without its i-th file, which was listed but failed to open with
// err. If so, it logs and records the error. p.tasks has one entry for each file to read.
func (p *pass) skipOnOpenError(i int, err error) bool {
	if p.isWatchedFileRemoved(i, err) {
		return true
	}
	pathErr, ok := errors.AsType[*fs.PathError](err)
	if !ok || pathErr.Op != "open" || p.tap.Patterns == nil { // A tap without patterns has only one file, and cannot skip it.
		return false
	}
	fileErrors := []error{fs.ErrNotExist, fs.ErrPermission, syscall.ENOTDIR, syscall.ELOOP, syscall.ENXIO}
	if !slices.ContainsFunc(fileErrors, func(e error) bool { return errors.Is(pathErr.Err, e) }) {
		return false // The problem is with the machine, such as too many open files.
	}
	p.tap.WarnUnreadable(p.tasks[i].Path, pathErr.Err)
	p.tap.setUnreadable(p.partition, p.tasks[i].Path, pathErr.Err)
	p.markSkippedInList(i)
	return true
}

// Endless reports whether the tap is unbounded, as a watching tap is. Such a tap skips bad input instead of failing.
// Endless implements text.UnboundedSource.
func (s *multiFileSource) Endless() bool { return s.pass != nil && s.tap.Config.Watch }

// SkipFile abandons the rest of the current file, and returns the position after it. The read history records only the
// part of the file that became records, so the rest is read once the file is repaired. SkipFile implements
// text.FileSkipper.
func (s *multiFileSource) SkipFile() stream.Position {
	// Location is called for its side effect: if s.pos is at the end of a finished file, it advances to the next file.
	// posIndex is then the index of the file to abandon.
	s.Location()
	_ = s.Close()
	s.pass.finishTask(s.posIndex, s.pos.Offset, s.posCRC)
	// finishedSizes has the sizes of the files that have been read to their end. Pretend that this file ends here. Consume,
	// which advances the position, then needs no further bytes to return the position just after the file.
	s.finishedSizes = []int64{s.pos.Offset}
	position := s.Consume(nil)
	s.readIndex = s.posIndex + 1
	s.readOffset = 0
	s.atLineEnd = true
	s.afterLastSkipped = 0 // forget which file last failed to open
	if s.Exhausted() {
		s.finishedSizes = nil
	}
	return position
}

// retainUnlistedEntries keeps the history entries of files that may still exist although the listing could not see
// them, or has excluded them. Without their entries, those files would be read again once they are listed. unmatched holds, by path
// hash, the entries that belong to no listed file.
func (p *pass) retainUnlistedEntries(unmatched map[uint64]filepos.Entry) {
	unlisted := make(map[uint64]bool)
	for path := range p.listing.Unreadable {
		unlisted[filepos.HashPath(path)] = true
	}
	for _, key := range p.listing.Excluded {
		unlisted[key] = true
	}
	for key, e := range unmatched {
		if _, has := p.history.Files[key]; !has && (p.listing.InaccessibleDirs > 0 || unlisted[key]) {
			p.history.Files[key] = e
		}
	}
}
