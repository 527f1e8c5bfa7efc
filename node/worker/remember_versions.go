package worker

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/responsecache"
	"weir/stream"
)

const (
	// fileCheckInterval is how long after an edit of its files a role in mode each may still be served the old cached
	// responses.
	fileCheckInterval = 100 * time.Millisecond
	// cacheLivenessWindow is how long a reply from the cache counts as proof that it is reachable. A role with 1,000
	// calls per second gets replies more often than that, and never needs to probe.
	cacheLivenessWindow = 10 * time.Millisecond
	// maxUnusedVersions is how many times in a row a role's files may change before a response is stored. No person
	// edits that often, so the program itself must be writing them.
	maxUnusedVersions = 8
)

var errNoCache = errors.New("it has remember, which needs a node with --data-dir")

// roleVersion is the state of a role's files, such as its script, between two edits. It has their fingerprint (the
// embedded Decider) and the cache of the responses that they produced.
type roleVersion struct {
	responsecache.Decider
	cache       responsecache.Memory
	lastReplyAt atomic.Pointer[time.Time] // when the cache last replied
}

// recordReply records that the cache has just replied.
func (v *roleVersion) recordReply() { v.lastReplyAt.Store(new(time.Now())) }

// awaitCache blocks until the cache has replied within cacheLivenessWindow. A line may have waited long for its call
// slot, and a call that starts after the cache became unreachable would be paid for twice. The probe looks up a random
// key, so that it cannot wait for another call's key lock.
func (v *roleVersion) awaitCache(ctx context.Context) error {
	if time.Since(*v.lastReplyAt.Load()) < cacheLivenessWindow {
		return nil
	}
	var probe responsecache.Key
	_, _ = rand.Read(probe[:]) // never fails
	if _, _, err := v.cache.Recall(ctx, probe); err != nil {
		return err
	}
	v.cache.Release(probe)
	v.recordReply()
	return nil
}

// versionTracker follows the edits of a role's files, so that a response is never cached under the fingerprint of files
// that did not produce it.
//
// A process reads its files when it starts. In mode each, an edit therefore takes effect with the next call. For a
// long-running program, it takes effect once a new process has responded, and all older processes are then replaced.
// The methods are safe for concurrent use.
type versionTracker struct {
	cfg  Remember
	log  *slog.Logger
	pool *processPool // nil if every call reads the files again

	mu             sync.Mutex // protects the fields below; held while files are read, since calls must wait for that
	open           responsecache.Opener
	newest         *roleVersion // nil until the first line
	checkedAt      time.Time    // when the last check of the files started
	processesSeen  uint64       // processPool.respondedProcesses at that check
	unusedVersions int          // consecutive versions under which nothing was stored
	changedFile    string       // the file whose change started the newest version
}

// reset prepares the tracker for a start of the role, with the function that opens its cache.
func (t *versionTracker) reset(open responsecache.Opener) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.open = open
	t.newest = nil
	t.unusedVersions = 0
}

// current returns the version to use for the next line.
func (t *versionTracker) current() (*roleVersion, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.open == nil:
		return nil, &stream.ConfigError{Err: errNoCache}
	case t.unusedVersions >= maxUnusedVersions:
		return nil, &stream.ConfigError{Err: fmt.Errorf("its file %s changes with each call, so no answer can be remembered: "+
			"if the program writes that file, leave its name out of the role", t.changedFile)}
	case t.newest == nil || t.newest.cache == nil:
		t.newVersionLocked()
	default:
		t.checkFilesLocked(time.Now().Add(-fileCheckInterval))
	}
	if t.newest.cache == nil { // all nodes with a data directory have left since the role started
		return nil, stream.Retry(0, errNoCache)
	}
	return t.newest, nil
}

// isStillCurrent reports whether a call that has just returned was served by the files of version v.
func (t *versionTracker) isStillCurrent(v *roleVersion) bool {
	endedAt := time.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	if v != t.newest {
		return false
	}
	t.checkFilesLocked(endedAt)
	if v == t.newest {
		t.unusedVersions = 0
	}
	return v == t.newest
}

// checkFilesLocked starts a new version if the files have changed. It skips the check if there was one after asOf or,
// for a long-running program, if no new process has responded since the last one.
func (t *versionTracker) checkFilesLocked(asOf time.Time) {
	if t.pool != nil {
		processes := t.pool.respondedProcesses.Load()
		if processes == t.processesSeen {
			return
		}
		t.processesSeen = processes
	} else if t.checkedAt.After(asOf) {
		return
	}
	t.checkedAt = time.Now()
	if file := t.newest.Changed(); file != "" {
		t.log.Warn("a file of the role has changed, so its lines are asked anew", "file", file)
		t.unusedVersions++
		t.changedFile = file
		t.newVersionLocked()
	}
}

// newVersionLocked fingerprints the files, opens the matching cache, and marks all running processes as outdated.
func (t *versionTracker) newVersionLocked() {
	t.checkedAt = time.Now()
	fingerprint := t.cfg.Decide()
	t.newest = &roleVersion{Decider: fingerprint, cache: t.open(fingerprint.Digest, t.cfg.MaxAge)}
	if t.pool != nil {
		t.pool.version.Add(1)
	}
}
