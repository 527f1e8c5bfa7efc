package remember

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
	"weir/internal/worker/longrun"
	"weir/stream"
)

const (
	// fileCheckInterval is how long a role with `remember` may still get old responses from the response cache after an edit
	// of its files. It applies in `mode: each`, which starts one process per record.
	fileCheckInterval = 100 * time.Millisecond
	// cacheLivenessPeriod is how long a reply from the cache counts as proof that it is reachable. A role with 1,000
	// calls per second gets replies more often than that, and never needs a test lookup.
	cacheLivenessPeriod = 10 * time.Millisecond
	// maxUnusedVersions is how many times in a row a role's files may change before a single response has been cached for
	// them. No person edits that often, so the program itself must be writing them.
	maxUnusedVersions = 8
)

var errNoCache = errors.New("it has remember, which needs a node with --data-dir")

// roleVersion is the state of a role's files, such as its script, between two edits.
type roleVersion struct {
	// Decider is the fingerprint of the files. Its Digest is their hash, and its Changed returns a file that was edited since.
	responsecache.Decider
	Cache       responsecache.Memory      // the cached responses that these files produced
	lastReplyAt atomic.Pointer[time.Time] // when the cache last replied
	untyped     atomic.Pointer[bool]      // the result of isUntyped, once it is known
	log         *slog.Logger
}

// RecordReply records that the cache has just replied.
func (v *roleVersion) RecordReply() { v.lastReplyAt.Store(new(time.Now())) }

// AwaitCache blocks until the cache has replied within cacheLivenessPeriod. It precedes an expensive call of the program
// or endpoint, for which a line may have queued a long time. If the cache became unreachable meanwhile, the response
// could not be stored, and the call would be paid for twice.
func (v *roleVersion) AwaitCache(ctx context.Context) error {
	if time.Since(*v.lastReplyAt.Load()) < cacheLivenessPeriod {
		return nil
	}
	var randomKey responsecache.Key
	_, _ = rand.Read(randomKey[:]) // never fails
	// Test the cache by looking up a key with Recall. A miss locks the key until Release, so that no other node makes the
	// same call. Use a random key, so as not to wait for such a lock.
	if _, _, err := v.Cache.Recall(ctx, randomKey); err != nil {
		return err
	}
	v.Cache.Release(randomKey)
	v.RecordReply()
	return nil
}

// versionTracker follows the edits of a role's files, so that a response is never cached under the fingerprint of files
// that did not produce it.
//
// A process reads its files when it starts. In `mode: each`, an edit therefore takes effect with the next call. For a
// long-running program, it takes effect once a new process has responded, and all older processes are then replaced.
// The methods are safe for concurrent use.
type versionTracker struct {
	Fingerprint func() responsecache.Decider // computes the fingerprint of the files
	// RunFingerprint replaces Fingerprint while Imports, which may be nil, is reporting.
	RunFingerprint func() responsecache.Decider
	Imports        *longrun.ImportTracker
	MaxAge         time.Duration // age at which a cached response expires; 0 means never
	Log            *slog.Logger
	Pool           *processVersions // nil if every call reads the files again

	mu               sync.Mutex // protects the fields below; held while files are read, since calls must wait for that
	openCache        responsecache.Opener
	newestVersion    *roleVersion // nil until the first line
	checkedAt        time.Time    // when the last check of the files started
	respondedAtCheck uint64       // how many of the pool's processes had responded at that check
	unusedVersions   int          // consecutive versions under which nothing was stored
	changedFile      string       // the file whose change started the newest version
}

// Reset prepares the tracker for a start of the role, with the function that opens its cache.
func (t *versionTracker) Reset(openCache responsecache.Opener) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.openCache = openCache
	t.newestVersion = nil
	t.unusedVersions = 0
}

// Current returns the version to use for the next line.
func (t *versionTracker) Current(ctx context.Context) (*roleVersion, error) {
	for {
		v, err := t.currentByFiles()
		if err != nil || !t.Imports.IsReporting() {
			return v, err
		}
		conflict, err := t.Imports.SyncLoaded(ctx)
		if err != nil {
			return nil, err
		}
		if t.survives(v, conflict) {
			return v, nil
		}
	}
}

// survives reports whether v is still the newest version. If conflict names a module, it starts a new one instead.
func (t *versionTracker) survives(v *roleVersion, conflict string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if v == t.newestVersion && conflict != "" {
		t.handleEditLocked(conflict)
	}
	return v == t.newestVersion
}

func (t *versionTracker) currentByFiles() (*roleVersion, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.openCache == nil:
		return nil, &stream.ConfigError{Err: errNoCache}
	case t.unusedVersions >= maxUnusedVersions:
		return nil, &stream.ConfigError{Err: fmt.Errorf("its file %s changes with each call, so no response can be stored: "+
			"if the program writes that file, leave its name out of the role", t.changedFile)}
	case t.newestVersion == nil || t.newestVersion.Cache == nil:
		t.newVersionLocked(false)
	default:
		t.checkFilesLocked(time.Now().Add(-fileCheckInterval))
	}
	if t.newestVersion.Cache == nil { // all nodes with a data directory have left since the role started
		return nil, stream.Retry(0, errNoCache)
	}
	return t.newestVersion, nil
}

// IsStillCurrent reports whether a call that has just returned was served by the files of version v. If so, the data
// directory lists every module that the call has imported.
func (t *versionTracker) IsStillCurrent(ctx context.Context, v *roleVersion) bool {
	endedAt := time.Now()
	if conflict, err := t.Imports.Sync(ctx); err != nil || conflict != "" && !t.survives(v, conflict) {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if v != t.newestVersion {
		return false
	}
	t.checkFilesLocked(endedAt)
	if v == t.newestVersion {
		t.unusedVersions = 0 // the call's response will be cached under v
	}
	return v == t.newestVersion
}

// checkFilesLocked starts a new version if the files have changed. It skips the check if there was one after asOf or,
// for a long-running program, if no new process has responded since the last one.
func (t *versionTracker) checkFilesLocked(asOf time.Time) {
	if t.Pool != nil {
		processes := t.Pool.Responded.Load()
		if processes == t.respondedAtCheck {
			return
		}
		t.respondedAtCheck = processes
	} else if t.checkedAt.After(asOf) {
		return
	}
	t.checkedAt = time.Now()
	if file := t.newestVersion.Changed(); file != "" {
		t.handleEditLocked(file)
	}
}

func (t *versionTracker) handleEditLocked(file string) {
	t.Log.Warn("a file of the role has changed, so its stored responses no longer apply", "file", file)
	t.unusedVersions++
	t.changedFile = file
	t.newVersionLocked(true)
}

// newVersionLocked fingerprints the files, opens the matching cache, and marks all running processes as outdated.
func (t *versionTracker) newVersionLocked(isEdit bool) {
	t.checkedAt = time.Now()
	var fingerprint responsecache.Decider
	listsModules := t.Imports.IsReporting()
	if listsModules {
		fingerprint = t.beginListedVersion(isEdit)
	} else {
		fingerprint = t.Fingerprint()
	}
	t.newestVersion = &roleVersion{Decider: fingerprint, Cache: t.openCache(fingerprint, t.MaxAge), log: t.Log}
	if t.Pool != nil && (isEdit || !listsModules) { // The list vouches for a process that was started only to make it.
		t.Pool.MarkOutdated()
	}
}

// beginListedVersion returns the fingerprint for a function whose modules are listed. Its Digest is random after an edit,
// because a fingerprint does not cover modules, and may thus have the responses of other code.
func (t *versionTracker) beginListedVersion(isEdit bool) responsecache.Decider {
	fingerprint := t.RunFingerprint()
	ofFiles, namespace := fingerprint.Digest, [16]byte{}
	if isEdit {
		_, _ = rand.Read(namespace[:]) // never fails
		fingerprint.Digest, fingerprint.Family = namespace, nil
	}
	t.Imports.BeginVersion(ofFiles, namespace)
	return fingerprint
}

// processVersions connects a versionTracker to the processes of a long-running program.
type processVersions struct {
	Responded    *atomic.Uint64 // counts the processes that have responded
	MarkOutdated func()         // makes the pool replace all running processes
}

// Newest returns the latest version without checking the files, or nil before the first line.
func (t *versionTracker) Newest() *roleVersion {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.newestVersion
}
