package readwatch

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"weir/internal/base/platform"
	"weir/internal/base/wait"
	"weir/internal/responsecache/readlist"
)

const (
	// maxTrackedFiles limits the files whose use a role remembers, including those that it writes and that do not count.
	maxTrackedFiles = 200_000
	// maxRoleHashedBytes limits how much a role hashes in one run. Further files are compared by their sizes and times.
	maxRoleHashedBytes = 1 << 30
)

var gapOfTooManyFiles = fmt.Sprintf("it has used more than %d files", readlist.MaxFacts)

// An accessLog turns the events of a watcher and the notices of functions into reports.
type accessLog struct {
	Scope
	startedAt time.Time
	changed   chan struct{} // signals that collect has something to add

	// Only collect uses these.
	hashedBytes int64
	packages    map[string]map[string]readlist.Set // the result of PackagesByModule for each site

	mu             sync.Mutex // protects the fields below; held while directories are listed, since events must wait for that
	tree           *watchedTree
	files          map[string]*fileUse // by path
	pending        map[string]*fileUse // those that have changed since the last collect
	others         []readlist.Notice   // about anything but files, since then
	gap            string              // the first reason why the facts are incomplete
	hasReportedGap bool
	// numRead and numWritten count the files that were reported as such.
	numRead, numWritten int
}

// A fileUse is what is known about one file.
type fileUse struct {
	isIgnored bool
	isRead    bool // it was opened before anything had modified it
	hasFact   bool // collect has seen isRead
	// readers counts how often it was closed without having been writable, except by collect.
	readers int
	notice  *readlist.Notice // the first one of a function that has read it
	write   readlist.Write
}

func newAccessLog(scope Scope) *accessLog {
	l := &accessLog{Scope: scope, startedAt: time.Now(), changed: make(chan struct{}, 1), files: make(map[string]*fileUse),
		pending: make(map[string]*fileUse), packages: make(map[string]map[string]readlist.Set)}
	var err error
	if l.tree, err = watchTree(scope.Root, scope.Ignores); err != nil {
		l.setGapLocked(err.Error())
	}
	return l
}

// follow handles the events of the watcher until close.
func (l *accessLog) follow() {
	for l.tree.wait() == nil {
		l.mu.Lock()
		l.readEventsLocked()
		l.mu.Unlock()
	}
}

func (l *accessLog) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.tree.close()
}

func (l *accessLog) readEventsLocked() {
	if err := l.tree.readEvents(l.addEventLocked); err != nil {
		l.setGapLocked(err.Error())
	}
}

func (l *accessLog) setGapLocked(reason string) {
	if l.gap == "" {
		l.gap = reason
		wait.Notify(l.changed)
	}
}

func (l *accessLog) addEventLocked(path string, action platform.FileAction) {
	// Python opens the bytecode of a module in place of its source.
	if dir, name := filepath.Split(path); strings.HasSuffix(dir, "/__pycache__/") && action == platform.Opened {
		module, _, _ := strings.Cut(name, ".")
		path = filepath.Join(dir, "..", module+".py")
	}
	l.updateLocked(path, func(use *fileUse) {
		switch isModified := use.write&readlist.Modified != 0; {
		case isModified:
		case action == platform.Opened:
			use.isRead = true
		case action == platform.ClosedReadOnly:
			use.readers++
		case action == platform.ClosedWritable:
			use.write |= readlist.Writable
		case use.readers > 0:
			use.write |= readlist.Modified | readlist.AfterRead
		default:
			use.write |= readlist.Modified
		}
	})
}

func (l *accessLog) addNotice(n readlist.Notice) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if n.Kind != readlist.File {
		l.others = append(l.others, n)
		wait.Notify(l.changed)
		return
	}
	modifiedAt := time.Unix(0, n.ModTimeNS)
	l.updateLocked(n.Name, func(use *fileUse) {
		switch {
		case n.Write != 0:
			use.write |= n.Write
		case use.notice != nil:
		case modifiedAt.After(l.startedAt) && modifiedAt.Before(time.Now()): // as by a child process
			use.write |= readlist.Modified
		default:
			use.isRead, use.hasFact, use.notice = true, false, &n
		}
	})
}

// updateLocked applies change to a file that counts, and makes it pending if the directory must know.
func (l *accessLog) updateLocked(path string, change func(*fileUse)) {
	use := l.files[path]
	if use == nil {
		use = &fileUse{isIgnored: l.Ignores(path, false)}
		if len(l.files) >= maxTrackedFiles {
			maps.DeleteFunc(l.files, func(_ string, use *fileUse) bool { return !use.isRead })
		}
		l.files[path] = use
	}
	if use.isIgnored {
		return
	}
	before := *use
	change(use)
	switch {
	case use.isRead && !before.isRead:
		if l.numRead++; l.numRead > readlist.MaxFacts {
			*use = fileUse{isIgnored: true}
			l.setGapLocked(gapOfTooManyFiles)
			return
		}
	case use.write == before.write && use.notice == before.notice:
		return
	case !use.isRead: // The directory needs such a write only to recognize a cache in later runs.
		if l.numWritten++; l.numWritten > readlist.MaxFacts {
			return
		}
	}
	l.pending[path] = use
	wait.Notify(l.changed)
}

// collect adds what is new to report. Its callers must take turns.
func (l *accessLog) collect(report *readlist.Report) {
	l.mu.Lock()
	l.readEventsLocked()
	files, others := make(map[string]fileUse), l.others
	for path, use := range l.pending {
		files[path] = *use
		if use.isRead && !use.hasFact {
			use.hasFact = true
			use.readers-- // observe is about to read the file.
		}
	}
	l.pending, l.others = make(map[string]*fileUse), nil
	if !l.hasReportedGap && l.gap != "" {
		report.Gap, l.hasReportedGap = l.gap, true
	}
	l.mu.Unlock()

	for path, use := range files {
		key := readlist.KeyOf(readlist.File, l.nameOf(path))
		if use.write != 0 {
			if report.Writes == nil {
				report.Writes = make(map[readlist.Key]readlist.Write)
			}
			report.Writes[key] = use.write
		}
		if !use.isRead || use.hasFact || use.notice == nil && use.write&readlist.Modified != 0 {
			continue
		}
		if fact := l.observe(path, use.notice); fact.Digest != "" {
			fact.IsCertain = use.notice != nil
			report.Facts.Add(readlist.Set{key: fact})
		}
	}
	for _, n := range others {
		report.Facts.Add(l.factsOf(n))
	}
}

// observe returns the fact for a file, which is zero if that is gone. notice may be nil.
func (l *accessLog) observe(path string, notice *readlist.Notice) readlist.Fact {
	info, err := os.Stat(path)
	if err != nil || !info.Mode().IsRegular() {
		return readlist.Fact{}
	}
	asOpened := cmp.Or(notice, &readlist.Notice{Size: info.Size(), ModTimeNS: info.ModTime().UnixNano()})
	byTime := readlist.Fact{Digest: readlist.TimeDigest(asOpened.Size, asOpened.ModTimeNS)}
	isTooLarge := info.Size() > min(readlist.MaxHashedBytes, maxRoleHashedBytes-l.hashedBytes)
	if isTooLarge && !(l.IsShipped && l.isInRoot(path)) {
		return byTime
	}
	l.hashedBytes += info.Size()
	fact := readlist.HashFile(path, info)
	if after, err := os.Stat(path); err != nil || readlist.TimeDigest(after.Size(), after.ModTime().UnixNano()) != byTime.Digest {
		return byTime // The role has read other content.
	}
	return fact
}

func (l *accessLog) factsOf(n readlist.Notice) readlist.Set {
	if n.Kind != readlist.Package {
		return l.Variables(readlist.KeyOf(n.Kind, n.Name))
	}
	site := l.nameOf(filepath.Dir(n.Name))
	if l.packages[site] == nil {
		l.packages[site] = l.PackagesByModule(site)
	}
	return l.packages[site][filepath.Base(n.Name)]
}

func (l *accessLog) isInRoot(path string) bool {
	return l.Root != "" && strings.HasPrefix(path, l.Root+"/")
}

// nameOf returns the name of a path in a readlist.Key.
func (l *accessLog) nameOf(path string) string {
	if name, err := filepath.Rel(l.Dir, path); err == nil && l.isInRoot(path) {
		return name
	}
	return path
}
