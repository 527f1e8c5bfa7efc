package read

import (
	"cmp"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"log/slog"
	"maps"
	"math"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/platform"
	"weir/internal/connector/fileseries"
	"weir/internal/connector/text"
)

const (
	// watchQuiet is how long a watched file must stay the same to count as complete: longer than the pauses of a copy.
	watchQuiet = 2 * time.Second
	// listEvery is how old a listing may be to tell whether something is new. listShare is how many times older it may be than it took
	// to make, so that a large directory costs a twentieth of a core.
	listEvery = 500 * time.Millisecond
	listShare = 20
)

// found is a file of a tap.
type found struct {
	path string
	name string // in positions: see rankBytes
	rank uint64 // see match
	stamp
	lineage // only in a pass, of the files that it may read
	ino     uint64
	size    int64 // bytes, as it is stored
	regular bool
	empty   bool
	since   time.Time // when a listing first had this stamp
	quiet   bool      // that was watchQuiet ago
	part    *part     // nil: it is on a disk
}

// listing is the files of a tap at one time.
type listing struct {
	buckets   [bucketsMax][]found // each sorted by path; a tap that is not shared has all in the first
	unmatched error               // a pattern names no file
	unread    map[string]error    // by path: why a file cannot be opened, or a directory cannot be listed
	closed    uint8               // how many of these are due to a directory, up to 255: mending them changes no file
	number    uint64
	stale     time.Time
	took      time.Duration // only of a store
}

// lister makes one listing at a time for all partitions of a tap.
type lister struct {
	begun atomic.Uint64 // the number of the last listing that was begun

	mu   sync.Mutex // held while files are listed
	last *listing
}

// listing returns one that was begun after the call. If not exact, a recent one will do.
func (t *filesTap) listing(exact bool) (*listing, error) {
	before := t.lister.begun.Load()
	t.lister.mu.Lock()
	defer t.lister.mu.Unlock()
	last, log := t.lister.last, slog.New(slog.DiscardHandler)
	switch {
	case t.objects != nil: // objectsTap makes the listings
		return cmp.Or(last, new(listing)), nil
	case last == nil:
		last, log = new(listing), text.Logger(t.cfg) // what is passed over is said once
	case last.number > before, !exact && time.Now().Before(last.stale):
		return last, nil
	}
	l, began := &listing{number: t.lister.begun.Add(1), unread: make(map[string]error)}, time.Now()
	files, err := t.find(log, l)
	if err != nil {
		return nil, err
	}
	for _, path := range slices.Sorted(maps.Keys(l.unread)) {
		if last.unread[path] == nil {
			t.warnUnreadable(path, l.unread[path])
		}
	}
	for _, f := range files {
		b := t.bucketOf(f.key)
		f.since = time.Now()
		i, had := slices.BinarySearchFunc(last.buckets[b], f.path, func(f found, path string) int { return cmp.Compare(f.path, path) })
		if had && last.buckets[b][i].stamp == f.stamp {
			f.since = last.buckets[b][i].since
		}
		f.quiet = began.Sub(f.since) >= watchQuiet
		l.buckets[b] = append(l.buckets[b], f)
	}
	l.stale = time.Now().Add(max(listEvery, listShare*time.Since(began)))
	t.lister.last = l
	return l, nil
}

// find returns the files that are read, sorted. It notes in l what cannot be read, and if a pattern names nothing.
func (t *filesTap) find(log *slog.Logger, l *listing) (files []found, err error) {
	if t.patterns == nil {
		f, _, err := stat(t.path)
		if err != nil {
			l.unmatched = fmt.Errorf("read the input: %w", &fs.PathError{Op: "open", Path: t.path, Err: unwrapPath(err)})
			return nil, nil
		}
		return []found{f}, nil
	}
	ms, err := expand(t.patterns)
	if err != nil {
		return nil, err
	}
	return t.inspect(log, l, ms), nil
}

// inspect returns the matches that are read, and notes the others as find does.
func (t *filesTap) inspect(log *slog.Logger, l *listing, ms matches) (files []found) {
	l.unmatched = ms.unmatched
	for _, e := range ms.unlisted {
		l.leave(e.Path, fmt.Errorf("the directory cannot be listed: %w", e.Err), true)
	}
	if len(ms.absent) > 0 && !t.cfg.Watch && l.unmatched == nil {
		log.Warn("files that braces name are not there", "first", ms.absent[0], "files", len(ms.absent))
	}
	var own []os.FileInfo
	for _, path := range t.cfg.Outputs {
		if info, err := os.Stat(path); err == nil {
			own = append(own, info)
		}
	}
	rotated := fileseries.Matcher(t.cfg.Series...)
	for _, m := range ms.all {
		if rotated(m.path) { // There may be thousands, and more at each look, so the log names none.
			continue
		}
		f, info, err := stat(m.path)
		if err == nil && info.IsDir() && (m.any || t.cfg.Watch) || t.cfg.Watch && errors.Is(err, fs.ErrNotExist) && f.changed == 0 {
			continue
		}
		if err == nil {
			if why := t.passedOver(m, info, own); why != "" {
				log.Warn("a file that a pattern names is passed over", "file", m.path, "reason", why)
				continue
			}
		}
		if why := unreadable(f, info, err); why != nil {
			l.leave(m.path, why, errors.Is(err, fs.ErrPermission))
			continue
		}
		if !t.apart() {
			f.rank = m.rank
		}
		files = append(files, f)
	}
	if len(files)+len(l.unread) == 0 && l.unmatched == nil {
		l.unmatched = fmt.Errorf("glob %q %w that is to be read", t.partition, errNoMatch)
	}
	return files
}

// leave notes a path that cannot be read. closed says that the cause is a directory.
func (l *listing) leave(path string, why error, closed bool) {
	if closed && l.unread[path] == nil && l.closed < math.MaxUint8 {
		l.closed++
	}
	l.unread[path] = why
}

// passedOver returns why a match is no input; "": it is meant as one. own are the outputs of the pipeline.
func (t *filesTap) passedOver(m match, info os.FileInfo, own []os.FileInfo) string {
	switch mode := info.Mode(); {
	case slices.ContainsFunc(own, func(o os.FileInfo) bool { return os.SameFile(o, info) }):
		return "the pipeline writes it"
	case mode.IsRegular():
	case t.cfg.Watch, !m.named && mode&fs.ModeSocket != 0:
		return "it is no regular file"
	case !m.named && mode.IsDir():
		return "it is a directory: add /* to read its files"
	case !m.named:
		return "it is no regular file: name it without a pattern to have it read"
	}
	return ""
}

func unwrapPath(err error) error {
	if e, ok := err.(*fs.PathError); ok {
		return e.Err
	}
	return err
}

// stat looks at a file. Its time of change is when the file, or the link that leads to it, was made, written, renamed or put in place
// there, by the clock of its file system, in ns since 1970.
func stat(path string) (found, os.FileInfo, error) {
	f := found{path: path, name: path, stamp: stamp{key: keyOf(path)}}
	info, err := os.Lstat(path)
	if err == nil && info.Mode()&fs.ModeSymlink != 0 {
		f.changed = platform.ChangeTime(info)
		info, err = os.Stat(path)
	}
	if err != nil {
		return f, nil, err
	}
	f.changed, f.regular = max(f.changed, platform.ChangeTime(info)), info.Mode().IsRegular()
	f.empty = f.regular && info.Size() == 0
	f.ino, f.size = inodeOf(info), info.Size()
	f.id = crc32.ChecksumIEEE(fmt.Append(nil, f.ino, info.Size(), info.ModTime().UnixNano())) | 1
	return f, info, nil
}
