package read

import (
	"bytes"
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"weir/internal/base/platform"
	"weir/internal/connector/text"
	"weir/stream"
)

// neighbour is a regular file in the directory of a followed one.
type neighbour struct {
	path string
	name string // without directories, and as it was before it was packed
	info os.FileInfo
}

// dirNames keeps the last listing of a directory until that changes, so a thousand logs in it need few listings. Nil keeps none.
type dirNames struct {
	info  os.FileInfo // nil: the next change may get the time of the last one
	names []string
}

// in returns the names in a directory, in no order.
func (d *dirNames) in(dir string) ([]string, error) {
	f, err := os.OpenFile(dir, os.O_RDONLY|syscall.O_DIRECTORY, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if d == nil || err != nil {
		return f.Readdirnames(0)
	}
	if os.SameFile(info, d.info) && platform.Ctime(info) == platform.Ctime(d.info) {
		return d.names, nil
	}
	changed, tick := time.Unix(0, platform.Ctime(info)), 20*time.Millisecond // twice the longest tick of Linux
	if changed.Nanosecond() == 0 {
		tick = 2 * time.Second // that of FAT
	}
	lasts := time.Since(changed) > tick
	d.info = nil
	d.names, err = f.Readdirnames(0)
	if lasts && err == nil {
		d.info = info
	}
	return d.names, err
}

// neighbours lists the regular files in the directory of path and, where path is a link, in that of the file it leads to:
// a rotation leaves the old file in one of them. The first written comes first; of those written within one tick of the clock
// the one that was first renamed.
func (d *dirNames) neighbours(path string, wanted func(name string) bool) ([]neighbour, error) {
	dirs := []string{filepath.Dir(path)}
	if target, err := filepath.EvalSymlinks(path); err == nil && filepath.Dir(target) != dirs[0] {
		dirs = append(dirs, filepath.Dir(target))
	}
	var files []neighbour
	for _, dir := range dirs {
		names, err := d.in(dir)
		if err != nil {
			return nil, err
		}
		for _, name := range names {
			if !wanted(name) {
				continue
			}
			if info, err := os.Lstat(filepath.Join(dir, name)); err == nil && info.Mode().IsRegular() {
				files = append(files, neighbour{filepath.Join(dir, name), unpackedName(name), info})
			}
		}
	}
	slices.SortStableFunc(files, func(a, b neighbour) int {
		return cmp.Or(a.info.ModTime().Compare(b.info.ModTime()), cmp.Compare(platform.Ctime(a.info), platform.Ctime(b.info)),
			cmp.Compare(a.path, b.path))
	})
	return files, nil
}

// listingsMax is how often a directory is listed in a row while a rotation renames its files.
const listingsMax = 8

// relatives returns the neighbours that a rotation may have made of path. A listing can miss a file that is renamed meanwhile, so two
// must agree.
func (d *dirNames) relatives(path string) (files []neighbour, err error) {
	base := filepath.Base(path)
	for i := range listingsMax {
		before := files
		files, err = d.neighbours(path, func(name string) bool { return related(base, name) })
		same := slices.EqualFunc(before, files, func(a, b neighbour) bool { return a.path == b.path && os.SameFile(a.info, b.info) })
		if err != nil || i > 0 && same {
			break
		}
	}
	return files, err
}

// related reports whether name is base, with at most one part put in, and maybe compressed.
func related(base, name string) bool {
	n := 0
	for n < min(len(base), len(name)) && base[n] == name[n] {
		n++
	}
	return strings.Contains(name[n:], base[n:]) && strings.HasSuffix(unpackedName(name[n:]), base[n:])
}

// unpackedName is a file's name without what says how it is packed.
func unpackedName(name string) string {
	if text.Packing(name) != "" {
		return strings.TrimSuffix(name, filepath.Ext(name))
	}
	return name
}

func inodeOf(info os.FileInfo) uint64 { return info.Sys().(*syscall.Stat_t).Ino }

// numbers are what a rotation puts into a name: 1, or 2026-12-18, or .3 with what is before it.
var numbers = regexp.MustCompile(`[-._]*[0-9][-._0-9]*`)

// namedAlike reports whether a rotation that renames base to rotated may also rename it to other: the two names differ only in
// numbers that base does not have. So app.log.1 is like app.log.2, but not like app.log.err or app2.log.
func namedAlike(base, rotated, other string) bool {
	n := 0
	for n < min(len(base), len(rotated)) && base[n] == rotated[n] {
		n++
	}
	form := func(name string) (put string, ok bool) {
		put, begins := strings.CutPrefix(name, base[:n])
		put, ends := strings.CutSuffix(put, base[n:])
		return numbers.ReplaceAllStringFunc(put, func(s string) string {
			if s[0] >= '0' && s[0] <= '9' {
				return "0"
			}
			return "-0" // with a dash, a dot or a line
		}), begins && ends && put != ""
	}
	a, ok := form(rotated)
	b, fits := form(other)
	return ok && fits && a == b
}

// after finds the file that was written after last and has been renamed since, as last has; nil: that is the one which has
// the name now. Where last is by now tells how the rotation names files. A packed copy of last is last.
func (s *follower) after(last *input) (*neighbour, error) {
	info, err := last.Stat()
	if err != nil {
		return nil, err
	}
	files, err := s.names.relatives(s.path)
	if err != nil {
		return nil, err
	}
	base := filepath.Base(s.path)
	var plain, names []string // of all; of last
	for _, f := range files {
		if text.Packing(f.path) == "" {
			plain = append(plain, f.path)
		}
		if os.SameFile(f.info, info) || !f.info.ModTime().Before(info.ModTime()) && last.isPackedIn(f.path) {
			names = append(names, f.name)
		}
	}
	forms := names
	if len(names) == 0 && s.amongOthers { // It was deleted before it was read to its end.
		forms = []string{base + ".1"}
	}
	files = slices.DeleteFunc(files, func(f neighbour) bool {
		packs := text.Packing(f.path) != "" && slices.Contains(plain, filepath.Join(filepath.Dir(f.path), f.name)) // it is being packed
		return packs || f.name == base || !slices.ContainsFunc(forms, func(name string) bool { return namedAlike(base, name, f.name) })
	})
	sure := inRotation(base, files)
	from := slices.IndexFunc(files, func(f neighbour) bool { return slices.Contains(names, f.name) })
	for i, f := range files {
		switch written := f.info.ModTime().Compare(info.ModTime()); {
		case slices.Contains(names, f.name), written < 0:
		case written > 0 || i > from && len(names) > 0:
			return &f, nil
		case !sure:
			s.log.Warn("a rotated file has the modification time of the one that was read: by its number it is older, and is not read",
				"file", f.path)
		}
	}
	return nil, nil
}

// inRotation sorts the files of one rotation, the oldest first. Where modification times are equal, the numbers in the names decide.
// Dates rise. Counters fall, as with logrotate, unless the times of the files show that they rise. sure is false where nothing shows it.
func inRotation(base string, files []neighbour) (sure bool) {
	byNumber := func(a, b neighbour) int {
		return cmp.Or(cmp.Compare(len(a.name), len(b.name)), cmp.Compare(a.name, b.name))
	}
	byTime := func(a, b neighbour) int { return a.info.ModTime().Compare(b.info.ModTime()) }
	byBirth := func(a, b neighbour) int {
		if text.Packing(a.path) != text.Packing(b.path) { // a compressed file is younger than its text
			return 0
		}
		return cmp.Compare(platform.Birth(a.path), platform.Birth(b.path))
	}
	slices.SortFunc(files, byNumber)
	rises := 0
	if len(files) > 0 && len(files[0].name)-len(base) >= dateBytesMin {
		rises = 1
	}
	for _, order := range []func(a, b neighbour) int{byTime, byBirth} {
		for i := 1; i < len(files) && rises == 0; i++ {
			rises = order(files[i], files[i-1])
		}
	}
	if rises <= 0 {
		slices.Reverse(files)
	}
	slices.SortStableFunc(files, byTime)
	return rises != 0
}

// dateBytesMin is the least that a date adds to a name, as in -20260102. A counter adds less.
const dateBytesMin = 9

// isBeside reports whether the file has the name of path, or a related one.
func (in *input) isBeside(path string, names *dirNames) (bool, error) {
	files, err := names.relatives(path)
	return slices.ContainsFunc(files, func(f neighbour) bool { return os.SameFile(f.info, in.info) }), err
}

// isPackedIn reports whether the file at path is a packed copy of in, or is about to be one.
func (in *input) isPackedIn(path string) bool {
	if in.packed != nil || text.Packing(path) == "" {
		return false
	}
	other, err := openInput(nil, path)
	if err != nil {
		return false
	}
	defer other.Close()
	content := other.look(headMax)
	whole := int64(len(content)) < headMax && other.failed == nil && other.info.Size() > 0
	own := make([]byte, len(content)+1)
	n, _ := in.ReadAt(own, 0) // less, where it cannot be read
	return n >= len(content) && bytes.Equal(own[:len(content)], content) && (!whole || n == len(content))
}

// find opens the file that the place is in, and goes there: by its inode, be it renamed, else by the text before the place, be
// it copied or packed, among those written since it was opened. Nil: there is none. An error says that it cannot be told now.
func (s *follower) find() (*input, error) {
	now, err := statRegular(s.path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	files, listErr := s.names.relatives(s.path)
	hasIt := slices.ContainsFunc(files, func(f neighbour) bool { return inodeOf(f.info) == s.place.inode })
	if listErr == nil && !(hasIt && s.amongOthers) {
		files, listErr = s.names.neighbours(s.path, func(string) bool { return true })
	}
	if listErr != nil {
		return nil, listErr
	}
	for _, f := range files {
		if inodeOf(f.info) != s.place.inode {
			continue
		}
		if in, err := s.openAt(f.path); in != nil || err != nil {
			return in, err
		}
	}
	base := filepath.Base(s.path)
	stem, _, _ := strings.Cut(base, ".")
	files = slices.DeleteFunc(files, func(f neighbour) bool { // The name only says which to open: what is in it decides.
		return s.place.offset == 0 || f.info.ModTime().UnixNano() < s.place.listed || !strings.HasPrefix(f.name, stem) ||
			s.amongOthers && f.name != base && !slices.Contains(originals(f.name), base)
	})
	slices.SortStableFunc(files, func(a, b neighbour) int { return cmp.Compare(copyRank(base, a, now), copyRank(base, b, now)) })
	for _, f := range files {
		if in, _ := s.openAt(f.path); in != nil { // others may be kept from us
			return in, nil
		}
	}
	return nil, err // where nothing has the name, its directory may be missing as well, as before it is mounted
}

// copyRank orders files that may have the same text: those that are named as by a rotation, then the one that has the name now,
// and then the others. So app.out or app.log.bak is not read in place of an app.log that was copied from another machine.
func copyRank(base string, f neighbour, now os.FileInfo) int {
	numbered := len(f.name)-len(numbers.ReplaceAllString(f.name, "")) > len(base)-len(numbers.ReplaceAllString(base, ""))
	switch {
	case now != nil && os.SameFile(f.info, now):
		return 2
	case namedAlike(base, base+".1", f.name):
		return 0
	case numbered && namedAlike(base, f.name, f.name), text.Packing(f.path) != "" && strings.HasPrefix(f.name, base):
		return 1
	}
	return 3
}

// openAt opens a file at the place, if the text before that is the same; else it returns nil.
func (s *follower) openAt(path string) (*input, error) {
	in, err := openInput(nil, path)
	if _, other := errors.AsType[*text.FormatError](err); other { // it has got the inode of the file that was read
		return nil, nil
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
