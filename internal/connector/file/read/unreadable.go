package read

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"weir/internal/base/glob"
	"weir/internal/connector/text"
	"weir/stream"
)

// A file of a glob that cannot be opened does not stop the others. It gets no entry in the ledger, so a later run reads it.

// unreadable returns why a file cannot be opened, or nil. Its arguments are the results of stat.
func unreadable(f found, info os.FileInfo, err error) error {
	switch {
	case errors.Is(err, fs.ErrNotExist) && f.changed != 0:
		return errors.New("it is a link to a file that is not there")
	case err != nil:
		return unwrapPath(err)
	case info.IsDir():
		return errors.New("it is a directory: add /* to read its files")
	case info.Mode()&fs.ModeSocket != 0:
		return errors.New("it is a socket")
	case !f.regular || unix.Access(f.path, unix.R_OK) == nil:
		return nil
	}
	file, err := os.Open(f.path) // access(2) does not know of capabilities
	if err != nil {
		return unwrapPath(err)
	}
	return file.Close()
}

func (t *filesTap) warnUnreadable(path string, why error) {
	text.Logger(t.cfg).Warn("an input cannot be read: it is left for a later run", "file", path, "err", why)
}

// Unreadable returns how many files and directories of a partition were left out since they cannot be read, and one of them with
// the reason.
func (t *filesTap) Unreadable(partition string) (n int, first string) {
	t.tally.mu.Lock()
	defer t.tally.mu.Unlock()
	var path string
	for other, why := range t.faults[partition] {
		if path == "" || other < path {
			path, first = other, glob.EscapeInvalidUTF8(other)+": "+why.Error()
		}
	}
	return len(t.faults[partition]), first
}

// noteUnreadable keeps for Unreadable why a path cannot be read; nil: it can by now.
func (t *tally) noteUnreadable(partition, path string, why error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if why == nil {
		delete(t.faults[partition], path)
		return
	}
	if t.faults == nil {
		t.faults = make(map[string]map[string]error)
	}
	if t.faults[partition] == nil {
		t.faults[partition] = make(map[string]error)
	}
	t.faults[partition][path] = why
}

// noteListing keeps for Unreadable what a listing says of a partition. A watched one has no end, so there it replaces what was known.
func (t *filesTap) noteListing(partition string, bucket uint64, l *listing) {
	if t.cfg.Watch {
		t.tally.mu.Lock()
		maps.DeleteFunc(t.faults[partition], func(path string, _ error) bool { return l.unread[path] == nil })
		t.tally.mu.Unlock()
	}
	for path, why := range l.unread {
		if t.bucketOf(keyOf(path)) == bucket {
			t.noteUnreadable(partition, path, why)
		}
	}
}

// skips reports whether the pass continues without a file that was listed, and cannot be opened now.
func (p *pass) skips(i int, err error) bool {
	if p.gone(i, err) {
		return true
	}
	failed, ok := errors.AsType[*fs.PathError](err)
	if !ok || failed.Op != "open" || p.tap.patterns == nil {
		return false
	}
	ofFile := []error{fs.ErrNotExist, fs.ErrPermission, syscall.ENOTDIR, syscall.ELOOP, syscall.ENXIO}
	if !slices.ContainsFunc(ofFile, func(e error) bool { return errors.Is(failed.Err, e) }) {
		return false // the fault is the machine's, as with too many open files
	}
	p.tap.warnUnreadable(p.todo[i].path, failed.Err)
	p.tap.noteUnreadable(p.partition, p.todo[i].path, failed.Err)
	return true
}

// Endless implements text.UnboundedSource.
func (s *files) Endless() bool { return s.pass != nil && s.tap.cfg.Watch }

// SkipFile implements text.FileSkipper. The ledger gets what was taken of the file, so the rest is read when the file is repaired.
func (s *files) SkipFile() stream.Position {
	s.Location() // It moves the place out of the files that have ended.
	_ = s.Close()
	s.pass.ends(s.taken, s.place.offset, s.all)
	s.ends = []int64{s.place.offset}
	position := s.Consume(nil)
	s.index = s.taken + 1
	s.had = 0
	s.whole = true
	s.skipped = 0
	if s.Exhausted() {
		s.ends = nil
	}
	return position
}

// keepUnseen keeps the entries of files that may be there, though the listing lacks them. Else they would be read again when they are
// mended. loose are the entries that no file has got.
func (p *pass) keepUnseen(loose map[uint64]entry) {
	unread := make(map[uint64]bool)
	for path := range p.listing.unread {
		unread[keyOf(path)] = true
	}
	for key, e := range loose {
		if _, has := p.ledger.files[key]; !has && (p.listing.closed > 0 || unread[key]) {
			p.ledger.files[key] = e
		}
	}
}

// whyMissing explains the error of a file that a user may believe to be there.
func whyMissing(path string, err error) string {
	if !errors.Is(err, fs.ErrNotExist) {
		return ""
	}
	if target, err := os.Readlink(path); err == nil {
		return fmt.Sprintf(": it is a link to %s, which does not exist", target)
	}
	if strings.ContainsAny(filepath.Base(path), "*?") {
		return ": for a pattern, write glob instead of file"
	}
	return ""
}
