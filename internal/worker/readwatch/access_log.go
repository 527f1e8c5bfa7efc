package readwatch

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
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
	hashedBytes    int64
	questions      questionLog
	hasReportedGap bool

	mu             sync.Mutex // protects the fields below; held while directories are listed, since events must wait for that
	tree           *watchedTree
	files          map[string]*fileUse // by path
	pending        map[string]*fileUse // those that have changed since the last collect
	others         []readlist.Notice   // about anything but files, since then
	listed         map[string]bool     // the directories that were opened while a program ran
	hasPythonChild bool
	gap            string // the first reason why the facts are incomplete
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
		pending: make(map[string]*fileUse), listed: make(map[string]bool), others: slices.Clone(scope.Notices)}
	l.questions = newQuestionLog(&l.Scope)
	if len(l.others) > 0 {
		wait.Notify(l.changed)
	}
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
	if action == platform.DirectoryOpened {
		if !l.IsFunction && !l.listed[path] && len(l.listed) < 2*maxWatches {
			l.listed[path] = true
			l.others = append(l.others, readlist.Notice{Kind: readlist.Listing, Name: path, TimeMS: time.Now().UnixMilli()})
			wait.Notify(l.changed)
		}
		return
	}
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
	if n.Kind == readlist.PythonChild {
		l.countUnreportedFilesLocked()
		return
	}
	if n.Kind != readlist.File {
		l.others = append(l.others, n)
		wait.Notify(l.changed)
		return
	}
	modifiedAt := time.Unix(0, n.ModTimeNS)
	l.updateLocked(n.Name, func(use *fileUse) {
		switch {
		case n.Write&^readlist.Passed != 0:
			use.write |= n.Write
		case use.notice != nil && (use.notice.Write == 0 || n.Write != 0):
		case modifiedAt.After(l.startedAt) && modifiedAt.Before(time.Now()): // as by a child process
			use.write |= readlist.Modified
		default:
			use.isRead, use.hasFact, use.notice = true, false, &n
			use.write |= n.Write
		}
	})
}

// needsNoticeLocked reports whether a file counts only if the role has reported it. Editors, grep and Git open these all day, and
// native code has no use for them.
func (l *accessLog) needsNoticeLocked(path string) bool {
	switch filepath.Ext(path) {
	case ".md", ".markdown", ".ipynb", ".pyi":
		return l.IsPython
	case ".py":
		return l.IsPython && !l.hasPythonChild
	}
	return false
}

// countUnreportedFilesLocked makes the source files count that a Python program may have imported.
func (l *accessLog) countUnreportedFilesLocked() {
	if l.hasPythonChild {
		return
	}
	l.hasPythonChild = true
	for path, use := range l.files {
		if use.isRead && !use.hasFact {
			l.pending[path] = use
		}
	}
	wait.Notify(l.changed)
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
		if use.notice == nil && l.needsNoticeLocked(path) {
			files[path] = fileUse{write: use.write &^ readlist.AfterRead}
			continue
		}
		files[path] = *use
		if use.isRead && !use.hasFact {
			use.hasFact = true
			use.readers-- // observe is about to read the file.
		}
	}
	others = slices.DeleteFunc(others, func(n readlist.Notice) bool { // A cache has such a miss for each record.
		return n.Kind == readlist.Presence && l.files[n.Name] != nil && l.files[n.Name].write&readlist.Writable != 0
	})
	l.pending, l.others = make(map[string]*fileUse), nil
	gap := l.gap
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
			fact.IsCertain = use.notice != nil && use.notice.Write == 0
			report.Facts.Add(readlist.Set{key: fact})
			l.questions.addOpenedFile(path)
		}
	}
	report.Facts.Add(l.questions.answer(others))
	if gap == "" && l.questions.isIncomplete {
		gap = gapOfTooManyPaths
	}
	if !l.hasReportedGap && gap != "" {
		report.Gap, l.hasReportedGap = gap, true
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
