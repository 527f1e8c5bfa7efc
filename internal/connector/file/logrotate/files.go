package logrotate

import (
	"cmp"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"weir/internal/base/platform"
	"weir/internal/connector/text"
)

// PrefixBytes is how much of its text tells a file from the others of its log.
const PrefixBytes = 4 << 10

// ErrInProgress says that files are being renamed, so a later look may tell more.
var ErrInProgress = errors.New("a log is being rotated")

// File is a regular file in the directory of a followed one.
type File struct {
	naming
	Path string
	Log  string // the name of the followed file in that directory
	put  string // what a rotation has added to that name
	Info os.FileInfo

	Usual bool // Only a rotation gives such a name, unlike app-2.log or app.log2.

	start []byte // of its text, once that is read
	Moved bool   // It had lost its name by then.
}

// Prefix returns the start of the file's text. For all files that cannot be read it is the same.
func (f *File) Prefix() []byte {
	if f.start != nil {
		return f.start
	}
	f.start = []byte("unreadable")
	opened, err := os.Open(f.Path)
	f.Moved = errors.Is(err, fs.ErrNotExist)
	if err != nil {
		return f.start
	}
	defer opened.Close()
	var content io.Reader = opened
	if packed := text.NewDecompressor(opened); packed != nil {
		defer packed.Free()
		content = packed
	}
	f.start, _ = io.ReadAll(io.LimitReader(content, PrefixBytes)) // Whoever reads the file reports an error.
	now, err := opened.Stat()
	f.Moved = err == nil && !os.SameFile(now, f.Info)
	return f.start
}

func (f *File) hasText() bool { return len(f.Prefix()) > 0 }

// DirCache keeps the last listing of a directory until that changes, so a thousand logs in it need few listings. Nil keeps none.
type DirCache struct {
	info  os.FileInfo // nil: the next change may get the time of the last one
	names []string
}

// in returns the names in a directory, in no order.
func (d *DirCache) in(dir string) ([]string, error) {
	f, err := os.OpenFile(dir, os.O_RDONLY|syscall.O_DIRECTORY, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if d == nil || err != nil {
		return f.Readdirnames(0)
	}
	if os.SameFile(info, d.info) && platform.ChangeTime(info) == platform.ChangeTime(d.info) {
		return d.names, nil
	}
	changed, tick := time.Unix(0, platform.ChangeTime(info)), 20*time.Millisecond // twice the longest tick of Linux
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

// linksMax is how many links in a row are followed.
const linksMax = 8

// targetOf returns the path that a link leads to, even if nothing has that name just now.
func targetOf(path string) string {
	for range linksMax {
		to, err := os.Readlink(path)
		if err != nil {
			break
		}
		if !filepath.IsAbs(to) {
			dir, _ := filepath.EvalSymlinks(filepath.Dir(path)) // The link was just found in it.
			to = filepath.Join(dir, to)
		}
		path = to
	}
	return path
}

// ListSiblings lists the regular files beside path, and beside its target if it is a link. Unless all are wanted, they have rotated names.
func (d *DirCache) ListSiblings(path string, all bool) (files []*File, err error) {
	for _, log := range slices.Compact([]string{path, targetOf(path)}) {
		dir, base := filepath.Dir(log), filepath.Base(log)
		names, err := d.in(dir)
		if err != nil && (log == path || !errors.Is(err, fs.ErrNotExist)) {
			return nil, err
		}
		for _, name := range names {
			naming, put, usual := namingOf(base, name)
			if put == "" && !all {
				continue
			}
			info, err := os.Lstat(filepath.Join(dir, name))
			if err == nil && info.Mode().IsRegular() {
				files = append(files, &File{naming: naming, Path: filepath.Join(dir, name), Log: base, put: put, Info: info, Usual: usual})
			}
		}
	}
	slices.SortFunc(files, func(a, b *File) int { return cmp.Or(a.compare(b), cmp.Compare(a.Path, b.Path)) })
	return files, nil
}

// compare orders rotated files by their numbers. Only the times can order dates such as 01-02-2026.
func (f *File) compare(other *File) int {
	if f.naming == other.naming && f.dated && !(yearFirst.MatchString(f.put) && yearFirst.MatchString(other.put)) {
		return f.Info.ModTime().Compare(other.Info.ModTime())
	}
	return cmp.Or(cmp.Compare(f.pattern, other.pattern), cmp.Compare(sortable(f.put), sortable(other.put)))
}

// ListRotated returns the files with rotated names of a log, in the order of their numbers. A file that is being packed counts once. A
// listing can miss a file that is renamed meanwhile, so two must agree.
func (d *DirCache) ListRotated(path string) ([]*File, error) {
	live, _ := os.Stat(path) // A link may lead to a rotated name.
	files, err := d.ListSiblings(path, false)
	if err != nil {
		return nil, err
	}
	again, _ := d.ListSiblings(path, false) // After an error they differ.
	if !slices.EqualFunc(files, again, func(a, b *File) bool { return a.Path == b.Path && os.SameFile(a.Info, b.Info) }) {
		return nil, ErrInProgress
	}
	files = slices.CompactFunc(files, func(a, b *File) bool { return TrimCompressionExt(a.Path) == TrimCompressionExt(b.Path) })
	return slices.DeleteFunc(files, func(f *File) bool { return os.SameFile(f.Info, live) }), nil
}
