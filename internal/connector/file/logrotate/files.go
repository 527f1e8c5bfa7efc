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

// PrefixBytes is how much of a file's text is used to tell it apart from the other files of its log.
const PrefixBytes = 4 << 10

// ErrInProgress reports that files are being renamed right now, so the caller should try again later.
var ErrInProgress = errors.New("a log is being rotated")

// File is a regular file in the directory of a followed log, and so possibly one of its rotations. A reader that has
// fallen behind lists these files to find the text that it has missed.
type File struct {
	// namingScheme is what the rotated names of one log have in common. Its field pattern is the name with its numbers
	// masked, and its field dated says whether those numbers are a date or a counter.
	namingScheme
	Path     string
	Log      string // base name of the followed log in that directory
	inserted string // the text that rotation has added to the log's name, such as a number or a date; "" for an unrelated file
	Info     os.FileInfo

	// Usual reports that the name is a conventional rotated name such as app.log.1, which only a rotation would produce,
	// unlike app-2.log or app.log2.
	Usual bool

	prefix []byte // cached result of Prefix
	Moved  bool   // the file was renamed or removed after it was listed; set by Prefix
}

// Prefix returns the first PrefixBytes of the file's decompressed text, or all of it if it is shorter. If the file
// cannot be opened, Prefix returns the text "unreadable", so that the file does not count as empty.
func (f *File) Prefix() []byte {
	if f.prefix != nil {
		return f.prefix
	}
	f.prefix = []byte("unreadable")
	opened, err := os.Open(f.Path)
	f.Moved = errors.Is(err, fs.ErrNotExist)
	if err != nil {
		return f.prefix
	}
	defer opened.Close()
	var content io.Reader = opened
	if decoder := text.NewDecompressor(opened); decoder != nil {
		defer decoder.Free()
		content = decoder
	}
	f.prefix, _ = io.ReadAll(io.LimitReader(content, PrefixBytes)) // Whoever reads the file reports any error.
	current, err := opened.Stat()
	f.Moved = err == nil && !os.SameFile(current, f.Info)
	return f.prefix
}

func (f *File) hasText() bool { return len(f.Prefix()) > 0 }

// DirCache caches the last listing of a directory until that changes, so that a thousand logs in one directory need
// only a few listings. A nil *DirCache is valid, and caches nothing.
type DirCache struct {
	// info describes the listed directory. The listing is valid for as long as the directory's ctime equals the one in info.
	// However, two changes within one clock tick get the same ctime. If the directory had changed within the last tick when
	// it was listed, a further change could thus go unnoticed, so info is nil and the listing is not reused.
	info  os.FileInfo
	names []string
}

// readNames returns the names in dir, in no particular order.
func (d *DirCache) readNames(dir string) ([]string, error) {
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
	changedAt, tick := time.Unix(0, platform.ChangeTime(info)), 20*time.Millisecond // twice the longest clock tick of Linux
	if changedAt.Nanosecond() == 0 {
		tick = 2 * time.Second // the timestamp resolution of FAT
	}
	cacheable := time.Since(changedAt) > tick
	d.info = nil
	d.names, err = f.Readdirnames(0)
	if cacheable && err == nil {
		d.info = info
	}
	return d.names, err
}

// maxSymlinks is the longest chain of symbolic links that is followed.
const maxSymlinks = 8

// resolveSymlinks returns the path that a link leads to, even if that path does not exist at the moment.
func resolveSymlinks(path string) string {
	for range maxSymlinks {
		target, err := os.Readlink(path)
		if err != nil {
			break
		}
		if !filepath.IsAbs(target) {
			dir, _ := filepath.EvalSymlinks(filepath.Dir(path)) // The link was just found in this directory.
			target = filepath.Join(dir, target)
		}
		path = target
	}
	return path
}

// ListSiblings returns the regular files in the directory of path, and in that of its target if path is a link. Unless
// all is set, it returns only files that are named like rotations of the log.
func (d *DirCache) ListSiblings(path string, all bool) (files []*File, err error) {
	for _, logPath := range slices.Compact([]string{path, resolveSymlinks(path)}) {
		dir, base := filepath.Dir(logPath), filepath.Base(logPath)
		names, err := d.readNames(dir)
		if err != nil && (logPath == path || !errors.Is(err, fs.ErrNotExist)) {
			return nil, err
		}
		for _, name := range names {
			scheme, inserted, conventional := parseRotatedName(base, name)
			if inserted == "" && !all {
				continue
			}
			info, err := os.Lstat(filepath.Join(dir, name))
			if err == nil && info.Mode().IsRegular() {
				files = append(files, &File{namingScheme: scheme, Path: filepath.Join(dir, name), Log: base, inserted: inserted,
					Info: info, Usual: conventional})
			}
		}
	}
	slices.SortFunc(files, func(a, b *File) int { return cmp.Or(a.compare(b), cmp.Compare(a.Path, b.Path)) })
	return files, nil
}

// compare orders rotated files by the counter or the date in their names. A date that does not start with the year, such
// as 01-02-2026, does not sort chronologically, so such files are ordered by mtime.
func (f *File) compare(other *File) int {
	if f.namingScheme == other.namingScheme && f.dated && !(yearFirstRE.MatchString(f.inserted) && yearFirstRE.MatchString(other.inserted)) {
		return f.Info.ModTime().Compare(other.Info.ModTime())
	}
	return cmp.Or(cmp.Compare(f.pattern, other.pattern), cmp.Compare(padNumbers(f.inserted), padNumbers(other.inserted)))
}

// ListRotated returns the rotated files of the log at path, in the order of their numbers. A file that is being
// compressed appears once. A listing can miss a file that is renamed meanwhile, so ListRotated lists twice, and returns
// ErrInProgress if the results differ.
func (d *DirCache) ListRotated(path string) ([]*File, error) {
	// path may be a symbolic link to a file that is named like a rotation, although the log is still being written to it.
	// That file is removed from the result at the end.
	activeFile, _ := os.Stat(path)
	// List only the files that are named like rotations.
	files, err := d.ListSiblings(path, false)
	if err != nil {
		return nil, err
	}
	secondListing, _ := d.ListSiblings(path, false) // An error yields no files, which the comparison treats as a change.
	if !slices.EqualFunc(files, secondListing, func(a, b *File) bool { return a.Path == b.Path && os.SameFile(a.Info, b.Info) }) {
		return nil, ErrInProgress
	}
	files = slices.CompactFunc(files, func(a, b *File) bool { return TrimCompressionExt(a.Path) == TrimCompressionExt(b.Path) })
	return slices.DeleteFunc(files, func(f *File) bool { return os.SameFile(f.Info, activeFile) }), nil
}
