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

// tailSet knows the tails of a glob. It makes one for each new name, and wakes those whose files change.
type tailSet struct {
	tails   *tails
	byPath  map[string]*tail
	byWatch map[int]*tail
	changes *platform.FileWatcher
	openMax int // With more tails, some close their files while they sleep.
	files   fileList

	dirs        map[string]int // the watch of each directory that was listed, by its clean path
	changedDirs map[int]bool   // their watches that have fired since

	allDirsScan     periodicScan // It lists all directories for new names.
	changedDirsScan periodicScan // It lists only the directories whose watches have fired.
	watchedScan     periodicScan // It checks the files that have a watch, for changes that the kernel does not report.
	unwatchedScan   periodicScan // It polls the files that have no watch.

	stale   bool                 // A listing may find something.
	sawAll  bool                 // The last listing had no sign of a disk that is away.
	told    map[string]bool      // The log has said why these paths are not read.
	refused map[string]fileStamp // These have no lines.

	held    map[fileID]*tail
	retired map[fileID]bookmark
	horizon int64 // A file that was written later, in ns since 1970, is held or retired if it was read.
}

// fileStamp tells whether a refused file was replaced or emptied.
type fileStamp struct {
	inode uint64
	size  int64
}

// periodicScan is a recurring scan of files or directories. The longer it takes, the less often it is due.
type periodicScan struct {
	began time.Time
	took  time.Duration
}

func (c *periodicScan) due(spare bool) bool {
	if spare {
		return time.Since(c.began) >= min(max(spareMin, spareShare*c.took), spareMax)
	}
	return time.Since(c.began) >= max(followEvery, pollShare*c.took)
}

func (c *periodicScan) done(began time.Time) { *c = periodicScan{began, time.Since(began)} }

func newTailSet(r *tails, b book) *tailSet {
	limit := syscall.Rlimit{Cur: 1024}
	_ = syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit) // The usual limit stays.
	set := &tailSet{
		tails: r, changes: platform.NewFileWatcher(), openMax: int(min(limit.Cur/4, followedMax)),
		byPath: make(map[string]*tail), byWatch: make(map[int]*tail), refused: make(map[string]fileStamp),
		held: make(map[fileID]*tail), retired: make(map[fileID]bookmark), changedDirs: make(map[int]bool),
	}
	set.files.version, _ = binary.Uvarint([]byte(b.entries[keyList]))
	if horizon, n := binary.Uvarint([]byte(b.entries[keyHorizon])); n > 0 {
		set.horizon = int64(horizon)
	} else {
		set.raiseHorizon(time.Now().UnixNano())
	}
	for _, key := range slices.Sorted(maps.Keys(b.entries)) {
		switch from, err := parseBookmark(b.entries[key]); {
		case err != nil, key == keyList:
		case from.retired != 0:
			set.retired[from.id()] = from
		default:
			if t := set.enrol(key, from); t.lost {
				set.held[from.id()] = t
			}
		}
	}
	return set
}

func hasInode(path string, inode uint64) bool {
	info, err := os.Stat(path)
	return err == nil && inodeOf(info) == inode
}

func (set *tailSet) enrol(path string, from bookmark) *tail {
	t := newTail(set.tails, path, from)
	t.parks = len(set.byPath) >= set.openMax
	set.byPath[path] = t
	set.files.current = false
	set.tails.wake(t)
	return t
}

// tick wakes the tails that may have text, and looks for new files.
func (set *tailSet) tick() error {
	if set.tails.tap.until && !set.allDirsScan.began.IsZero() {
		return nil
	}
	complete := set.changes.Drain(func(watch int) {
		if t := set.byWatch[watch]; t != nil {
			set.tails.wake(t)
		} else {
			set.stale = true
			set.changedDirs[watch] = true
		}
	})
	set.stale = set.stale || !complete
	if !complete || set.watchedScan.due(true) {
		set.sweep(&set.watchedScan, true)
	}
	if len(set.byWatch) < len(set.byPath) && set.unwatchedScan.due(false) {
		set.sweep(&set.unwatchedScan, false)
	}
	if set.allDirsScan.due(!set.stale) {
		return set.list()
	}
	if len(set.changedDirs) > 0 && set.changedDirsScan.due(false) {
		return set.glance()
	}
	return nil
}

// sweep wakes the tails, with or without a watch, whose files have changed.
func (set *tailSet) sweep(c *periodicScan, watched bool) {
	defer c.done(time.Now())
	for path, t := range set.byPath {
		if t.awake || (t.watch != 0) != watched {
			continue
		}
		now, err := os.Stat(path)
		if err != nil || !os.SameFile(now, t.seen) || now.Size() != t.seen.Size() || !now.ModTime().Equal(t.seen.ModTime()) {
			set.tails.wake(t)
		}
	}
}

// list makes tails for the new names.
func (set *tailSet) list() error {
	began := time.Now()
	unserved := slices.ContainsFunc(set.tails.ready, func(t *tail) bool { return len(t.stretches) == 0 })
	if set.sawAll && !unserved || len(set.retired) > followedMax {
		set.expire(set.allDirsScan.began)
	}
	set.stale = false
	set.dirs = make(map[string]int, len(set.dirs))
	ms, err := set.expand(nil)
	if err != nil {
		return err
	}
	set.allDirsScan.done(began)
	refused, unread := set.enrolNew(ms)
	set.refused = refused
	set.report(unread, ms.unmatched)
	set.sawAll = ms.unmatched == nil && len(ms.unlisted) == 0
	if set.tails.tap.until {
		return set.noteListing(unread, ms.unmatched)
	}
	return nil
}

// glance makes tails for the new names in the directories that have changed. So a new file among thousands of directories does not wait
// for the next listing, which still follows and reports what is wrong.
func (set *tailSet) glance() error {
	defer set.changedDirsScan.done(time.Now())
	unchanged := maps.Clone(set.dirs)
	for dir, watch := range set.dirs {
		for below := ""; set.changedDirs[watch] && dir != below; below, dir = dir, filepath.Dir(dir) {
			delete(unchanged, dir)
		}
	}
	ms, err := set.expand(unchanged)
	if err == nil {
		set.enrolNew(ms)
	}
	return err
}

// expand returns the matches outside the skipped directories, and watches those that it looks into.
func (set *tailSet) expand(skipped map[string]int) (matches, error) {
	clear(set.changedDirs)
	return expandIn(set.tails.tap.matcher.patterns, func(dir string) bool {
		clean := filepath.Clean(dir)
		if _, skip := skipped[clean]; skip {
			return false
		}
		set.dirs[clean] = set.changes.WatchDir(dir)
		set.stale = set.stale || set.dirs[clean] == 0
		return true
	})
}

// enrolNew makes tails for the matches that have none. It returns those that stay refused, and why others are not read.
func (set *tailSet) enrolNew(ms matches) (map[string]fileStamp, map[string]error) {
	tap := set.tails.tap
	ms.all = slices.DeleteFunc(ms.all, func(m match) bool { return set.byPath[m.path] != nil })
	files, unread := tap.followable(ms)
	refused := make(map[string]fileStamp)
	for _, f := range files {
		switch was, bad := set.refused[f.path]; {
		case bad && was.inode == f.ino && was.size <= f.size:
			refused[f.path] = was
		case text.CompressionByName(f.path) != "":
			if set.told == nil || len(set.kin(f.path)) == 0 { // Otherwise a rotation has made it.
				unread[f.path] = errCompressed
			}
		case len(set.byPath) >= followedMax:
			unread[tap.path] = fmt.Errorf("more than %d files match: remove old ones, or divide the pattern among several roles", followedMax)
		default:
			set.enrol(f.path, bookmark{})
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
func (set *tailSet) report(unread map[string]error, unmatched error) {
	told, why := make(map[string]bool), ""
	if len(set.byPath) == 0 && unmatched != nil {
		why = unmatched.Error()
	}
	for path, err := range unread {
		told[path] = true
		if !set.told[path] {
			set.tails.log.Warn("a file that a pattern names is not followed", "file", path, "err", err)
		}
		if err != errCompressed {
			why = max(why, fmt.Sprintf("it cannot read %s: %v", glob.EscapeInvalidUTF8(path), err))
		}
	}
	set.told = told
	set.tails.tap.reasons.Store(keyOnly, why)
}

// lull reports whether a tail may sleep until its file changes.
func (set *tailSet) lull(t *tail) bool {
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
		set.unwatch(t)
		t.watch = set.changes.WatchFile(t.path)
		if t.watch != 0 {
			set.byWatch[t.watch] = t
		}
	}
	return known
}

func (set *tailSet) unwatch(t *tail) {
	if set.byWatch[t.watch] == t {
		delete(set.byWatch, t.watch)
		set.changes.Unwatch(t.watch)
	}
}

// refuse leaves a path alone until it has another file.
func (set *tailSet) refuse(path string) {
	if info, err := os.Stat(path); err == nil {
		set.refused[path] = fileStamp{inodeOf(info), info.Size()}
	}
}

// forget ends a tail.
func (set *tailSet) forget(t *tail) {
	for len(t.stretches) > 0 {
		t.shift()
	}
	if t.moved {
		set.tails.changes.add(t.path, nil)
	}
	_ = t.Close() // It has only read.
	t.relieve()
	t.noteUnended(false)
	set.unwatch(t)
	delete(set.byPath, t.path)
	set.files.current = false
}

func (set *tailSet) close() {
	for _, t := range set.byPath {
		_ = t.Close() // It has only read.
	}
	set.changes.Close()
}
