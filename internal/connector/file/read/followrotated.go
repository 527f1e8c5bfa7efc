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

// How a follower tells which rotated files of its log it has not read. ../DESIGN.md has the rules.

func inodeOf(info os.FileInfo) uint64 { return info.Sys().(*syscall.Stat_t).Ino }

// ownIn returns the follower's file among rotated ones, or nil: the very file, or else a copy of what was read of it.
func (s *follower) ownIn(files []*logrotate.File, last *input) *logrotate.File {
	i := slices.IndexFunc(files, func(f *logrotate.File) bool { return last != nil && os.SameFile(f.Info, last.info) })
	if i < 0 && s.place.offset > 0 {
		before := logrotate.Predecessors(s.place.listed)
		_, newer, _ := before.Split(files, nil, nil)
		if len(newer) > 0 && s.beganWith(newer[0].Prefix()) {
			return newer[0]
		}
		i = slices.IndexFunc(files, func(f *logrotate.File) bool {
			return f.Usual && len(s.start) > 0 && bytes.Equal(f.Prefix(), s.start) && !before.Matches(f)
		})
	}
	if i < 0 {
		return nil
	}
	return files[i]
}

// successor is the file that comes after a follower's.
type successor struct {
	*input
	elders   logrotate.Predecessors
	rotated  bool // It has lost the name of the log too.
	replaces bool // It has that name, and no rotation has renamed or packed the follower's file.
}

// openNext opens the oldest rotated file that came after the follower's, or else the one that has the name. last is the follower's file
// if that is still open. The error is errYield while a rotation is under way.
func (s *follower) openNext(last *input) (next successor, err error) {
	path := s.path
	meant, _ := os.Stat(path) // If a rotation comes between this and the opening, the listing may lack the next file.
	all, err := s.names.ListRotated(s.path)
	if err != nil && (last != nil || err == errYield) { // The first file needs no listing.
		return next, err
	}
	own := s.ownIn(all, last)
	older, newer, sure := logrotate.Predecessors(s.place.listed).Split(all, own, s.wasRead)
	if !sure && s.next == nil {
		s.log.Warn("the files that were rotated earlier are gone: those with higher numbers count as older, and are not read", "file", s.path)
	}
	kept := own != nil && (last == nil || os.SameFile(own.Info, last.info) || text.CompressionByName(own.Path) != "")
	next = successor{elders: logrotate.PredecessorsOf(older), rotated: len(newer) > 0, replaces: len(newer) == 0 && !kept}
	if next.rotated {
		path, meant = newer[0].Path, newer[0].Info
	}
	if slices.ContainsFunc(all, func(f *logrotate.File) bool { return f.Moved }) {
		return next, errYield
	}
	next.input, err = s.openFile(path, next.rotated)
	if err == nil && (!os.SameFile(next.info, meant) || next.info.Size() < meant.Size()) {
		next.Close()
		return next, errYield
	}
	return next, err
}

// open begins with the next file, if it is there. The one that was opened at the rename is read only if it has left the log's names: else
// it may have been copied and truncated since, and the copy comes first.
func (s *follower) open() error {
	next := s.next
	if next == nil || s.hasLogName(next.input) {
		opened, err := s.openNext(s.last)
		if errors.Is(err, fs.ErrNotExist) && s.last != nil && !s.last.hasName() {
			_ = s.Close() // A deleted file takes room while it is open.
		}
		if err != nil {
			return err
		}
		next = &opened
	} else {
		s.next = nil // use closes what is there
	}
	if s.leaves != nil && s.place.offset > 0 {
		s.leaves(bookmark{place: s.place, birth: s.birth})
	}
	continues := !next.rotated && s.cut > 0 && next.size >= s.cut && (s.cut < s.place.offset || next.replaces && next.sumAt(s.cut) == s.place.sum)
	s.place.offset, s.place.sum = 0, sum{}
	s.place.loaded = false
	s.place.head = head{}
	s.place.listed = int64(next.elders)
	if continues {
		s.place.offset, _ = next.Seek(s.cut, io.SeekStart) // After an error, all is read.
		s.place.sum = next.sumAt(s.place.offset)
	}
	s.cut = 0
	s.start = nil
	s.use(next.input)
	return nil
}

// hasLogName reports whether a file has the followed name or a rotated one, or may have.
func (s *follower) hasLogName(in *input) bool {
	files, err := s.names.ListRotated(s.path)
	return err != nil || hasFile(s.path, in.info) || slices.ContainsFunc(files, func(f *logrotate.File) bool { return os.SameFile(f.Info, in.info) })
}

// openFile opens the followed file, or a rotated one. Only the latter may be packed.
func (s *follower) openFile(path string, rotated bool) (*input, error) {
	info, err := statRegular(path) // opening a named pipe would wait
	if info != nil && err != nil && s.place.inode == 0 && s.place.before == 0 {
		return nil, &stream.ConfigError{Err: err}
	}
	if err != nil {
		return nil, err
	}
	in, err := openInput(s.cfg, path)
	if err != nil || rotated || in.packed == nil {
		return in, err
	}
	defer in.Close()
	form := "compressed"
	if in.rows() != nil {
		form = "Parquet"
	}
	err = fmt.Errorf("%s is %s, so it cannot be followed: leave follow out, or read new files by a glob with watch: true", path, form)
	return nil, &stream.ConfigError{Err: err}
}

// locate opens the file that the place is in, and goes there: by its inode, be it renamed, else by the text before the place, be it
// copied or packed. Nil: there is none. An error says that it cannot be told now.
func (s *follower) locate() (*input, error) {
	if s.place.inode == 0 {
		return nil, nil
	}
	live, missing := statRegular(s.path) // If nothing has the name, its directory may be missing too, as before it is mounted.
	if missing != nil && !errors.Is(missing, fs.ErrNotExist) {
		return nil, missing
	}
	if missing == nil && inodeOf(live) == s.place.inode {
		in, err := s.openAt(s.path)
		if in != nil || err != nil {
			return in, err
		}
	}
	hasInode := func(f *logrotate.File) bool { return inodeOf(f.Info) == s.place.inode }
	rotated, err := s.names.ListRotated(s.path)
	files := rotated
	if err == nil && !(s.amongOthers && slices.ContainsFunc(rotated, hasInode)) {
		files, err = s.names.ListSiblings(s.path, true)
	}
	if err != nil {
		return nil, err
	}
	if i := slices.IndexFunc(files, hasInode); i >= 0 {
		in, err := s.openAt(files[i].Path)
		if in != nil || err != nil {
			return in, err
		}
	}
	for _, f := range s.copies(rotated, files) {
		in, _ := s.openAt(f.Path) // Others may be kept from us.
		switch {
		case in != nil:
			return in, nil
		case !hasFile(f.Path, f.Info):
			return nil, errYield
		}
	}
	return nil, missing
}

// copies returns the files that may have the text before the place, the likeliest first. So app.log.bak is not read in place of an
// app.log that was copied from another machine. An older rotated file counts only by much text, since logs may begin alike.
func (s *follower) copies(rotated, all []*logrotate.File) []*logrotate.File {
	if s.place.offset == 0 {
		return nil
	}
	_, newer, _ := logrotate.Predecessors(s.place.listed).Split(rotated, nil, nil)
	var packed, live, others []*logrotate.File
	for _, f := range all {
		name := filepath.Base(f.Path)
		plain := logrotate.TrimCompressionExt(name)
		stem, _, _ := strings.Cut(f.Log, ".")
		switch {
		case name == f.Log:
			live = append(live, f)
		case !strings.HasPrefix(name, stem), s.amongOthers && !slices.Contains(append(logrotate.PossibleOriginals(plain), plain), f.Log):
		case f.Usual && s.place.offset < sumWindow:
		case plain != name && strings.HasPrefix(name, f.Log) && !f.Usual:
			packed = append(packed, f)
		default:
			others = append(others, f)
		}
	}
	return slices.Concat(newer, packed, live, others)
}

// hasFile reports whether a path leads to a file.
func hasFile(path string, file os.FileInfo) bool {
	now, err := os.Stat(path)
	return err == nil && os.SameFile(now, file)
}

// beganWith reports whether a text begins as the follower's file did, as far as both go. After a restart, it knows only a checksum of that.
func (s *follower) beganWith(text []byte) bool {
	if len(s.start) == 0 {
		return s.begun.end > 0 && startOf(text[:min(len(text), int(s.begun.end))]) == s.begun
	}
	return len(text) > 0 && (bytes.HasPrefix(s.start, text) || bytes.HasPrefix(text, s.start))
}

// openAt opens a file at the place, if the text before that is the same; else it returns nil.
func (s *follower) openAt(path string) (*input, error) {
	in, err := openInput(s.cfg, path)
	if _, other := errors.AsType[*text.FormatError](err); other { // it has got the inode of the file that was read
		return nil, nil
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil, errYield
	}
	if err != nil {
		return nil, err
	}
	if err = in.resume(s.place, 0); err == nil {
		return in, nil
	}
	in.Close()
	if errors.Is(err, stream.ErrReset) || in.packed != nil { // which may be half packed
		err = nil
	}
	return nil, err
}
