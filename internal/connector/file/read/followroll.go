package read

import (
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"weir/internal/base/glob"
	"weir/internal/base/platform"
	"weir/internal/connector/text"
)

const (
	// followedMax is how many files a glob follows at once. Their ledger about fits into the log. Further files wait until others go.
	followedMax = 10_000
	// A look at all files or directories is repeated after so many times its length: where it may find something, and where the kernel
	// should have told. The latter finds writes through mmap, and links that were changed.
	pollShare  = 10
	spareShare = 400
	// spareMin and spareMax bound the pause of the latter.
	spareMin = time.Second
	spareMax = time.Minute
)

// roll knows the tails of a glob. It makes one for each new name, and wakes those whose files change.
type roll struct {
	tails   *tails
	byPath  map[string]*tail
	byWatch map[int]*tail
	changes *platform.Changes
	openMax int // With more tails, some close their files while they sleep.
	files   fileList

	dirs        map[string]int // the watch of each directory that was listed, by its clean path
	changedDirs map[int]bool   // their watches that have fired since

	listed, glanced, swept, polled chore
	stale                          bool                 // A listing may find something.
	sawAll                         bool                 // The last listing had no sign of a disk that is away.
	told                           map[string]bool      // The log has said why these paths are not read.
	refused                        map[string]fileStamp // These have no lines.

	held    map[fileID]*tail
	retired map[fileID]bookmark
	horizon int64 // A file that was written later, in ns since 1970, is held or retired if it was read.
}

// fileStamp tells whether a refused file was replaced or emptied.
type fileStamp struct {
	inode uint64
	size  int64
}

// chore is a recurring look, which may take a share of the time.
type chore struct {
	began time.Time
	took  time.Duration
}

func (c *chore) due(spare bool) bool {
	if spare {
		return time.Since(c.began) >= min(max(spareMin, spareShare*c.took), spareMax)
	}
	return time.Since(c.began) >= max(followEvery, pollShare*c.took)
}

func (c *chore) done(began time.Time) { *c = chore{began, time.Since(began)} }

func newRoll(r *tails, b book) *roll {
	limit := syscall.Rlimit{Cur: 1024}
	_ = syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit) // The usual limit stays.
	l := &roll{
		tails: r, changes: platform.NewChanges(), openMax: int(min(limit.Cur/4, followedMax)),
		byPath: make(map[string]*tail), byWatch: make(map[int]*tail), refused: make(map[string]fileStamp),
		held: make(map[fileID]*tail), retired: make(map[fileID]bookmark), changedDirs: make(map[int]bool),
	}
	l.files.version, _ = binary.Uvarint([]byte(b.entries[keyList]))
	if horizon, n := binary.Uvarint([]byte(b.entries[keyHorizon])); n > 0 {
		l.horizon = int64(horizon)
	} else {
		l.raiseHorizon(time.Now().UnixNano())
	}
	for _, key := range slices.Sorted(maps.Keys(b.entries)) {
		switch from, err := parseBookmark(b.entries[key]); {
		case err != nil, key == keyList:
		case from.retired != 0:
			l.retired[from.id()] = from
		case from.offset == 0 && hasInode(key, from.inode): // It may have been filled, copied and truncated since.
			l.enrol(key, bookmark{}).moved = true
		default:
			l.held[from.id()] = l.enrol(key, from)
		}
	}
	return l
}

func hasInode(path string, inode uint64) bool {
	info, err := os.Stat(path)
	return err == nil && inodeOf(info) == inode
}

func (l *roll) enrol(path string, from bookmark) *tail {
	t := newTail(l.tails, path, from)
	t.parks = len(l.byPath) >= l.openMax
	l.byPath[path] = t
	l.files.current = false
	l.tails.wake(t)
	return t
}

// tick wakes the tails that may have text, and looks for new files.
func (l *roll) tick() error {
	complete := l.changes.Drain(func(watch int) {
		if t := l.byWatch[watch]; t != nil {
			l.tails.wake(t)
		} else {
			l.stale = true
			l.changedDirs[watch] = true
		}
	})
	l.stale = l.stale || !complete
	if !complete || l.swept.due(true) {
		l.sweep(&l.swept, true)
	}
	if len(l.byWatch) < len(l.byPath) && l.polled.due(false) {
		l.sweep(&l.polled, false)
	}
	if l.listed.due(!l.stale) {
		return l.list()
	}
	if len(l.changedDirs) > 0 && l.glanced.due(false) {
		return l.glance()
	}
	return nil
}

// sweep wakes the tails, with or without a watch, whose files have changed.
func (l *roll) sweep(c *chore, watched bool) {
	defer c.done(time.Now())
	for path, t := range l.byPath {
		if t.awake || (t.watch != 0) != watched {
			continue
		}
		now, err := os.Stat(path)
		if err != nil || !os.SameFile(now, t.seen) || now.Size() != t.seen.Size() || !now.ModTime().Equal(t.seen.ModTime()) {
			l.tails.wake(t)
		}
	}
}

// list makes tails for the new names.
func (l *roll) list() error {
	began := time.Now()
	unserved := slices.ContainsFunc(l.tails.ready, func(t *tail) bool { return len(t.stretches) == 0 })
	if l.sawAll && !unserved || len(l.retired) > followedMax {
		l.expire(l.listed.began)
	}
	l.stale = false
	l.dirs = make(map[string]int, len(l.dirs))
	ms, err := l.expand(nil)
	if err != nil {
		return err
	}
	l.listed.done(began)
	refused, unread := l.enrolNew(ms)
	l.refused = refused
	l.report(unread, ms.unmatched)
	l.sawAll = ms.unmatched == nil && len(ms.unlisted) == 0
	return nil
}

// glance makes tails for the new names in the directories that have changed. So a new file among thousands of directories does not wait
// for the next listing, which still follows and reports what is wrong.
func (l *roll) glance() error {
	defer l.glanced.done(time.Now())
	unchanged := maps.Clone(l.dirs)
	for dir, watch := range l.dirs {
		for below := ""; l.changedDirs[watch] && dir != below; below, dir = dir, filepath.Dir(dir) {
			delete(unchanged, dir)
		}
	}
	ms, err := l.expand(unchanged)
	if err == nil {
		l.enrolNew(ms)
	}
	return err
}

// expand returns the matches outside the skipped directories, and watches those that it looks into.
func (l *roll) expand(skipped map[string]int) (matches, error) {
	clear(l.changedDirs)
	return expandIn(l.tails.tap.matcher.patterns, func(dir string) bool {
		clean := filepath.Clean(dir)
		if _, skip := skipped[clean]; skip {
			return false
		}
		l.dirs[clean] = l.changes.WatchDir(dir)
		l.stale = l.stale || l.dirs[clean] == 0
		return true
	})
}

// enrolNew makes tails for the matches that have none. It returns those that stay refused, and why others are not read.
func (l *roll) enrolNew(ms matches) (map[string]fileStamp, map[string]error) {
	tap := l.tails.tap
	ms.all = slices.DeleteFunc(ms.all, func(m match) bool { return l.byPath[m.path] != nil })
	files, unread := tap.followable(ms)
	refused := make(map[string]fileStamp)
	for _, f := range files {
		switch was, bad := l.refused[f.path]; {
		case bad && was.inode == f.ino && was.size <= f.size:
			refused[f.path] = was
		case text.Packing(f.path) != "":
			if l.told == nil || len(l.kin(f.path)) == 0 { // Otherwise a rotation has made it.
				unread[f.path] = errCompressed
			}
		case len(l.byPath) >= followedMax:
			unread[tap.path] = fmt.Errorf("more than %d files match: remove old ones, or divide the pattern among several roles", followedMax)
		default:
			l.enrol(f.path, bookmark{})
		}
	}
	return refused, unread
}

var errCompressed = errors.New("it is compressed, so it does not grow: read it without follow")

// followable returns the matches that are input, and why others cannot be read.
func (t tailsTap) followable(ms matches) ([]found, map[string]error) {
	if t.cfg.LedgerDir != "" { // Reading the journal would feed it for ever.
		own, _ := filepath.Abs(t.cfg.LedgerDir)
		ms.all = slices.DeleteFunc(ms.all, func(m match) bool { return strings.HasPrefix(m.path, own+"/") })
	}
	l := &listing{unread: make(map[string]error)}
	return t.matcher.inspect(slog.New(slog.DiscardHandler), l, ms), l.unread
}

// report logs once why a path is not read, and tells status.
func (l *roll) report(unread map[string]error, unmatched error) {
	told, why := make(map[string]bool), ""
	if len(l.byPath) == 0 && unmatched != nil {
		why = unmatched.Error()
	}
	for path, err := range unread {
		told[path] = true
		if !l.told[path] {
			l.tails.log.Warn("a file that a pattern names is not followed", "file", path, "err", err)
		}
		if err != errCompressed {
			why = max(why, fmt.Sprintf("it cannot read %s: %v", glob.Text(path), err))
		}
	}
	l.told = told
	l.tails.tap.reasons.Store(keyOnly, why)
}

// lull reports whether a tail may sleep until its file changes.
func (l *roll) lull(t *tail) bool {
	now, ok := t.settled()
	if !ok || now.Size() != t.had {
		return false
	}
	if t.parks {
		_ = t.lose(nil)
	}
	if len(t.stretches) > 1 || t.newest().left > t.partial { // An event waits for its end.
		return false
	}
	known := t.seen != nil && os.SameFile(now, t.seen)
	t.seen = now
	if !known { // One more turn reads what is written before the watch begins.
		l.unwatch(t)
		t.watch = l.changes.WatchFile(t.path)
		if t.watch != 0 {
			l.byWatch[t.watch] = t
		}
	}
	return known
}

func (l *roll) unwatch(t *tail) {
	if l.byWatch[t.watch] == t {
		delete(l.byWatch, t.watch)
		l.changes.Forget(t.watch)
	}
}

// refuse leaves a path alone until it has another file.
func (l *roll) refuse(path string) {
	if info, err := os.Stat(path); err == nil {
		l.refused[path] = fileStamp{inodeOf(info), info.Size()}
	}
}

// forget ends a tail.
func (l *roll) forget(t *tail) {
	for len(t.stretches) > 0 {
		t.shift()
	}
	if t.moved {
		l.tails.changes.add(t.path, nil)
	}
	_ = t.Close() // It has only read.
	t.relieve()
	l.unwatch(t)
	delete(l.byPath, t.path)
	l.files.current = false
}

func (l *roll) close() {
	for _, t := range l.byPath {
		_ = t.Close() // It has only read.
	}
	l.changes.Close()
}
