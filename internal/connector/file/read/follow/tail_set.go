package follow

import (
	"encoding/binary"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"weir/internal/base/fileformat"
	"weir/internal/base/glob"
	"weir/internal/base/platform"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/file/read/inputfile"
	"weir/internal/connector/text"
)

const (
	// maxFollowedFiles is how many files a glob follows concurrently. The offsets of that many files nearly fill the space
	// that the Raft log allows for a tap's read history. Further files wait until others are removed.
	maxFollowedFiles = 10_000
	// A scan of all files or directories is repeated after a multiple of the time that it took. pollIntervalFactor applies
	// if scanning is how the tap learns of a change. fallbackIntervalFactor applies if the kernel should report all
	// changes. Such a fallback scan finds what the kernel misses, such as writes through mmap and changed symbolic links.
	pollIntervalFactor     = 10
	fallbackIntervalFactor = 400
	// minFallbackInterval and maxFallbackInterval bound the interval between fallback scans.
	minFallbackInterval = time.Second
	maxFallbackInterval = time.Minute
)

// tailSet manages the files of a glob that a tap follows, like tail -F. Each matching path has a tail (fileTail), which
// reads it. The set creates a tail for each new path, and a tailReader polls the tails that are awake. A tail without
// new text sleeps, which means that it is not polled, until the set sees its file change and wakes it.
//
// Changes are reported by kernel watches where those are available. Periodic scans cover the files without a watch, and
// the changes that the kernel misses. Only the goroutine of the tailReader uses the set.
type tailSet struct {
	reader       *tailReader
	byPath       map[string]*fileTail
	byWatch      map[int]*fileTail // by watch descriptor
	watcher      *platform.FileWatcher
	maxOpenFiles int           // tails beyond this number close their files while they sleep
	fileList     fileListState // tracks the list of followed paths that was last stored with the offsets

	dirWatches  map[string]int // watch descriptor of each listed directory, by clean path
	changedDirs map[int]bool   // the directory watches that have fired since the last scan

	allDirsScan     periodicScan // lists all directories, to find new paths
	changedDirsScan periodicScan // lists only the directories whose watches have fired
	watchedScan     periodicScan // checks watched files for changes that the kernel does not report
	unwatchedScan   periodicScan // polls the files that have no watch

	needsListing bool // a directory has changed or has no watch, so allDirsScan runs at the shorter interval
	// lastListingComplete is true if the last full scan found matches and could list every directory. If it did not, a disk
	// may be unmounted, and files that seem to be gone may come back.
	lastListingComplete bool
	loggedPaths         map[string]bool         // paths for which a "not followed" warning has been logged
	rejected            map[string]rejectedFile // paths whose files cannot be read as lines

	// owners maps each file that is being read to the only tail that may read it.
	owners map[filepos.FileID]*fileTail
	// retired holds the offsets of the files that a tail has recently finished reading. They are kept for a while, in case
	// a file reappears under a rotated name, such as app.log.1.
	retired map[filepos.FileID]FileOffset
	// trackedSince is the time, in Unix nanoseconds, since which the set knows what it has read: a file that was written
	// later has been read only if it is in owners or retired. An older rotated file may have been read and then forgotten,
	// so new tails skip it.
	trackedSince int64
}

// rejectedFile holds enough metadata to notice that a rejected file was replaced or truncated.
type rejectedFile struct {
	inode uint64
	size  int64
}

// periodicScan is a recurring scan of files or directories. The longer it takes, the less often it is due.
type periodicScan struct {
	startedAt time.Time
	duration  time.Duration
}

// isDue reports whether it is time to scan again.
func (s *periodicScan) isDue(isFallback bool) bool {
	if isFallback {
		return time.Since(s.startedAt) >= min(max(minFallbackInterval, fallbackIntervalFactor*s.duration), maxFallbackInterval)
	}
	return time.Since(s.startedAt) >= max(followPollInterval, pollIntervalFactor*s.duration)
}

func (s *periodicScan) recordRun(startedAt time.Time) {
	*s = periodicScan{startedAt, time.Since(startedAt)}
}

// newTailSet resumes from offsets, the tap's stored progress. Most of its entries are the offsets of files: newTailSet
// creates a tail for each, unless the file is retired. Two special keys, keyFileList and keyTrackedSince, hold the list
// of followed files and the value of trackedSince.
func newTailSet(r *tailReader, offsets OffsetStore) *tailSet {
	limit := syscall.Rlimit{Cur: 1024}
	_ = syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit) // On failure, the usual limit applies.
	set := &tailSet{
		reader: r, watcher: platform.NewFileWatcher(), maxOpenFiles: int(min(limit.Cur/4, maxFollowedFiles)),
		byPath: make(map[string]*fileTail), byWatch: make(map[int]*fileTail), rejected: make(map[string]rejectedFile),
		owners: make(map[filepos.FileID]*fileTail), retired: make(map[filepos.FileID]FileOffset), changedDirs: make(map[int]bool),
	}
	set.fileList.version, _ = binary.Uvarint([]byte(offsets.entries[keyFileList]))
	if trackedSince, n := binary.Uvarint([]byte(offsets.entries[keyTrackedSince])); n > 0 {
		set.trackedSince = int64(trackedSince)
	} else {
		set.advanceTrackedSince(time.Now().UnixNano())
	}
	for _, key := range slices.Sorted(maps.Keys(offsets.entries)) {
		switch from, err := decodeFileOffset(offsets.entries[key]); {
		case err != nil, key == keyFileList:
		case from.RetiredAt != 0:
			set.retired[from.id()] = from
		case text.IsExcluded(r.tap.cfg, key): // The offset stays in the store, in case the file is included again.
		default:
			// A tail that resumes from a stored offset must first search for its file, which may have been renamed. Reserve the
			// file meanwhile, so that no other tail reads it.
			if t := set.addTail(key, from); t.needsSearch {
				set.owners[from.id()] = t
			}
		}
	}
	return set
}

func hasInode(path string, inode uint64) bool {
	info, err := os.Stat(path)
	return err == nil && filelist.InodeOf(info) == inode
}

// addTail creates and wakes the tail for a path, which starts at from.
func (set *tailSet) addTail(path string, from FileOffset) *fileTail {
	t := newFileTail(set.reader, path, from)
	t.closesWhenIdle = len(set.byPath) >= set.maxOpenFiles
	set.byPath[path] = t
	set.fileList.upToDate = false
	set.reader.wake(t)
	return t
}

// checkForChanges wakes the tails that may have new text, and looks for new files. With the setting `until: end`, which
// makes the tap stop at the end of the existing files, it lists the files only once.
func (set *tailSet) checkForChanges() error {
	if set.reader.tap.untilEnd && !set.allDirsScan.startedAt.IsZero() {
		return nil
	}
	// ReadEvents reports false if the kernel's event queue has overflowed.
	noEventsLost := set.watcher.ReadEvents(func(watch int) {
		if t := set.byWatch[watch]; t != nil {
			set.reader.wake(t)
		} else {
			set.needsListing = true
			set.changedDirs[watch] = true
		}
	})
	set.needsListing = set.needsListing || !noEventsLost
	// Watched files need only the rare fallback scan. Files without a watch are polled at the shorter interval.
	if !noEventsLost || set.watchedScan.isDue(true) {
		set.wakeChangedTails(&set.watchedScan, true)
	}
	if len(set.byWatch) < len(set.byPath) && set.unwatchedScan.isDue(false) {
		set.wakeChangedTails(&set.unwatchedScan, false)
	}
	if set.allDirsScan.isDue(!set.needsListing) {
		return set.scanAllDirs()
	}
	if len(set.changedDirs) > 0 && set.changedDirsScan.isDue(false) {
		return set.scanChangedDirs()
	}
	return nil
}

// wakeChangedTails stats the files of the sleeping tails that have a watch, or of those that have none, and wakes the
// tails whose files have changed.
func (set *tailSet) wakeChangedTails(scan *periodicScan, watched bool) {
	defer scan.recordRun(time.Now())
	for path, t := range set.byPath {
		if t.awake || (t.watch != 0) != watched {
			continue
		}
		info, err := os.Stat(path)
		if err != nil || !os.SameFile(info, t.infoAtSleep) || info.Size() != t.infoAtSleep.Size() || !info.ModTime().Equal(t.infoAtSleep.ModTime()) {
			set.reader.wake(t)
		}
	}
}

// scanAllDirs expands the patterns, creates tails for new paths, and reports the paths that cannot be followed.
func (set *tailSet) scanAllDirs() error {
	startedAt := time.Now()
	// Forget old retired offsets, unless one may still be needed. That is the case if a tail has not opened its first file
	// yet, since that file could be a retired one. reader.ready has the tails that are waiting to be polled, and a tail's
	// list pending is empty only until it opens a file.
	hasUnstartedTail := slices.ContainsFunc(set.reader.ready, func(t *fileTail) bool { return len(t.pending) == 0 })
	if set.lastListingComplete && !hasUnstartedTail || len(set.retired) > maxFollowedFiles {
		set.expireRetired(set.allDirsScan.startedAt)
	}
	set.needsListing = false
	set.dirWatches = make(map[string]int, len(set.dirWatches))
	result, err := set.expandAndWatch(nil)
	if err != nil {
		return err
	}
	set.allDirsScan.recordRun(startedAt)
	rejected, unreadable := set.addNewTails(result)
	set.rejected = rejected
	set.reportUnreadable(unreadable, result.NoMatchErr)
	set.lastListingComplete = result.NoMatchErr == nil && len(result.UnlistableDirs) == 0
	if set.reader.tap.untilEnd {
		return set.recordListingErrors(unreadable, result.NoMatchErr)
	}
	return nil
}

// scanChangedDirs creates tails for the new paths in the directories whose watches have fired. Among thousands of
// directories, a new file thus does not have to wait for the next full scan. That scan still follows, and reports any
// problems.
func (set *tailSet) scanChangedDirs() error {
	defer set.changedDirsScan.recordRun(time.Now())
	unchanged := maps.Clone(set.dirWatches)
	for dir, watch := range set.dirWatches {
		for child := ""; set.changedDirs[watch] && dir != child; child, dir = dir, filepath.Dir(dir) {
			delete(unchanged, dir)
		}
	}
	result, err := set.expandAndWatch(unchanged)
	if err == nil {
		set.addNewTails(result)
	}
	return err
}

// expandAndWatch returns the matches outside the skipped directories, and watches each directory that it visits.
func (set *tailSet) expandAndWatch(skipped map[string]int) (filelist.Matches, error) {
	clear(set.changedDirs)
	return filelist.ExpandVisiting(set.reader.tap.globLister.Patterns, func(dir string) bool {
		clean := filepath.Clean(dir)
		if _, skip := skipped[clean]; skip {
			return false
		}
		set.dirWatches[clean] = set.watcher.WatchDir(dir)
		set.needsListing = set.needsListing || set.dirWatches[clean] == 0
		return true
	})
}

// addNewTails creates tails for the matches that have none. It returns the files that remain rejected, and the reasons
// why other paths are not read.
func (set *tailSet) addNewTails(result filelist.Matches) (map[string]rejectedFile, map[string]error) {
	tap := set.reader.tap
	result.All = slices.DeleteFunc(result.All, func(m filelist.Match) bool { return set.byPath[m.Path] != nil })
	files, unreadable := tap.followableFiles(result)
	rejected := make(map[string]rejectedFile)
	for _, f := range files {
		switch prev, isRejected := set.rejected[f.Path]; {
		case isRejected && prev.inode == f.Inode && prev.size <= f.Size:
			rejected[f.Path] = prev
		case fileformat.Compression(f.Path) != "":
			// Report a compressed file, unless it has appeared later and is named like a rotated copy of a followed log, such as
			// app.log.1.gz. loggedPaths is nil only during the first scan.
			if set.loggedPaths == nil || len(set.tailsOfOriginalLogs(f.Path)) == 0 {
				unreadable[f.Path] = inputfile.ErrCompressed
			}
		case len(set.byPath) >= maxFollowedFiles:
			unreadable[tap.path] = fmt.Errorf("more than %d files match: remove old ones, or divide the pattern among several roles", maxFollowedFiles)
		default:
			set.addTail(f.Path, FileOffset{})
		}
	}
	return rejected, unreadable
}

// followableFiles returns the matches that are readable input, and the reasons why other matches cannot be read.
func (t JournaledTap) followableFiles(result filelist.Matches) ([]filelist.File, map[string]error) {
	// LedgerDir is the directory of the tap's own journal. Following the files in it would feed the tap forever.
	if t.cfg.LedgerDir != "" {
		journalDir, _ := filepath.Abs(t.cfg.LedgerDir)
		result.All = slices.DeleteFunc(result.All, func(m filelist.Match) bool { return strings.HasPrefix(m.Path, journalDir+"/") })
	}
	return t.globLister.FilterMatches(result)
}

// reportUnreadable logs once for each path why it is not read, and shows one of the reasons in the status.
func (set *tailSet) reportUnreadable(unreadable map[string]error, noMatchErr error) {
	logged, reason := make(map[string]bool), ""
	if len(set.byPath) == 0 && noMatchErr != nil {
		reason = noMatchErr.Error()
	}
	for path, err := range unreadable {
		logged[path] = true
		if !set.loggedPaths[path] {
			set.reader.log.Warn("cannot follow a file that matches the pattern", "file", path, "err", err)
		}
		if err != inputfile.ErrCompressed {
			reason = max(reason, fmt.Sprintf("it cannot read %s: %v", glob.EscapeInvalidUTF8(path), err))
		}
	}
	set.loggedPaths = logged
	// The status shows why the tap produces no records, with one reason for each path. The reason for the glob as a whole is
	// stored under keySingleFile, the empty string.
	set.reader.tap.idleReasons.Store(keySingleFile, reason)
}

// trySleep reports whether t has caught up and may sleep until its file changes. It sets up the watch that will wake t.
func (set *tailSet) trySleep(t *fileTail) bool {
	info, ok := t.isReadingFileAtPath() // ok is false if the file that t reads was rotated away from its path, or truncated.
	if !ok || info.Size() != t.readOffset {
		return false
	}
	if t.closesWhenIdle {
		_ = t.closeForSearch(nil) // Close the file. The next poll finds and reopens it.
	}
	// Stay awake while complete lines are not in a record yet, because they wait for the end of a multi-line event.
	// t.pending describes the text that is not in a record, with one entry for the current file and one for each earlier
	// file that still has some.
	if len(t.pending) > 1 || t.newestPending().length > t.partialLineBytes {
		return false
	}
	sameFile := t.infoAtSleep != nil && os.SameFile(info, t.infoAtSleep)
	t.infoAtSleep = info
	if !sameFile { // Poll once more, for text that was written before the watch started.
		set.unwatch(t)
		t.watch = set.watcher.WatchFile(t.path)
		if t.watch != 0 {
			set.byWatch[t.watch] = t
		}
	}
	return sameFile
}

func (set *tailSet) unwatch(t *fileTail) {
	if set.byWatch[t.watch] == t {
		delete(set.byWatch, t.watch)
		set.watcher.Unwatch(t.watch)
	}
}

// rejectFile makes the set ignore a path until its file is replaced or truncated.
func (set *tailSet) rejectFile(path string) {
	if info, err := os.Stat(path); err == nil {
		set.rejected[path] = rejectedFile{filelist.InodeOf(info), info.Size()}
	}
}

// removeTail closes t, retires its files and deletes its offset.
func (set *tailSet) removeTail(t *fileTail) {
	for len(t.pending) > 0 {
		t.dropOldestPending()
	}
	// If the stored offset refers to a file that t has already left, no later record of t will update it, so delete it.
	if t.storedOffsetStale {
		set.reader.changes.add(t.path, nil) // nil deletes the offset, once the record that carries this change is acked.
	}
	_ = t.Close() // The file was only read.
	t.clearReadError()
	t.setPartialLine(false)
	set.unwatch(t)
	delete(set.byPath, t.path)
	set.fileList.upToDate = false
}

func (set *tailSet) close() {
	for _, t := range set.byPath {
		_ = t.Close() // The file was only read.
	}
	set.watcher.Close()
}
