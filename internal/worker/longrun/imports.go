package longrun

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"weir/internal/base/wait"
	"weir/internal/responsecache/importlist"
	"weir/stream"
)

const (
	// maxModules limits the modules of one role. Only a function that generates code has as many.
	maxModules = 100_000
	// maxEditedModules limits the list of EditedModules, which travels in each status report.
	maxEditedModules = 16
	// loadPollInterval is how often a line that waits for the function to load checks again. Loading happens at most once.
	loadPollInterval = 20 * time.Millisecond
	// loadRecheckInterval is how often a node that is loading finds out whether another node's load has made that unnecessary.
	loadRecheckInterval = 500 * time.Millisecond
)

var errTooManyModules = &stream.ConfigError{Err: fmt.Errorf("it has imported more than %d modules that are not installed: "+
	"install them as a package", maxModules)}

// ImportTracker sends the modules that a function's processes have loaded to the data directory of the run. It serves every
// function, with or without `remember`.
//
//  1. The reader of a process calls Add before it handles the response of the call that has imported a module.
//  2. The handler calls Sync before it stores or acks that response.
//  3. Run then sends all new modules in one report, so that a large package costs one write.
//
// A stored response therefore never depends on a module that the directory does not list. The methods are safe for
// concurrent use.
type ImportTracker struct {
	log         *slog.Logger
	syncStarted chan struct{} // wakes Run

	mu       sync.Mutex          // protects the fields below
	reporter importlist.Reporter // nil outside a run with a data directory
	digests  map[string]string   // of each module, as it was last loaded
	edited   []string            // the modules that were loaded in two versions
	next     importlist.Report
	// changes counts the changes of next, and reportedChanges those for which a reply has arrived.
	changes, reportedChanges int
	replied                  chan struct{} // closed and replaced when reportedChanges or err changes
	conflict                 string        // the first Reply.Conflict for next.Namespace
	isLoading                bool          // the load that the directory has requested is in progress
	isLoadCheck              bool          // importlist.Reply.IsLoadCheck
	err                      error         // why nothing more can be reported
}

// NewImportTracker returns a tracker that reports nothing until Reset.
func NewImportTracker(log *slog.Logger) *ImportTracker {
	return &ImportTracker{log: log, syncStarted: make(chan struct{}, 1), digests: make(map[string]string), replied: make(chan struct{})}
}

// Reset prepares the tracker for a start of the role. reporter may be nil.
func (t *ImportTracker) Reset(reporter importlist.Reporter) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.reporter, t.err = reporter, nil
	t.startOverLocked()
	t.changes++ // Even an empty report finds out whether a load is needed.
}

// startOverLocked makes the next report list all known modules, for a namespace that may not have them.
func (t *ImportTracker) startOverLocked() {
	t.next, t.conflict = importlist.Report{}, ""
	for _, path := range slices.Sorted(maps.Keys(t.digests)) {
		t.next.Modules = append(t.next.Modules, importlist.Module{Path: path, Digest: t.digests[path]})
	}
}

// IsReporting reports whether a data directory keeps the list. t may be nil.
func (t *ImportTracker) IsReporting() bool {
	if t == nil {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.reporter != nil
}

// Add records a module that a process has loaded. It does not block.
func (t *ImportTracker) Add(m importlist.Module) {
	t.mu.Lock()
	previous, isKnown := t.digests[m.Path]
	switch {
	case previous == m.Digest:
	case !isKnown && len(t.digests) >= maxModules:
		t.err = errTooManyModules
	default:
		t.digests[m.Path] = m.Digest
		if isKnown && len(t.edited) < maxEditedModules && !slices.Contains(t.edited, m.Path) {
			t.edited = append(t.edited, m.Path)
		}
		if t.reporter != nil {
			t.next.Modules = append(t.next.Modules, m)
			t.changes++
		}
	}
	t.mu.Unlock()
	if isKnown && previous != m.Digest {
		t.log.Warn("a module has changed since an earlier process loaded it, so the results come from both versions", "file", m.Path)
	}
}

// EditedModules returns the modules of which processes have loaded different versions. t may be nil.
func (t *ImportTracker) EditedModules() []string {
	if t == nil {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Clone(t.edited)
}

// BeginVersion makes further reports apply to another version of the role, which inherits the known modules.
func (t *ImportTracker) BeginVersion(fingerprint, namespace [16]byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if namespace != t.next.Namespace {
		t.startOverLocked()
	}
	t.next.Fingerprint, t.next.Namespace = fingerprint, namespace
	t.changes++
}

// Sync waits until the directory has all modules so far. It returns the Reply.Conflict of the newest version. t may be nil.
func (t *ImportTracker) Sync(ctx context.Context) (conflict string, _ error) {
	if !t.IsReporting() {
		return "", nil
	}
	t.mu.Lock()
	for needed := t.changes; t.reportedChanges < needed && t.err == nil; {
		replied := t.replied
		t.mu.Unlock()
		wait.Notify(t.syncStarted)
		if err := wait.For(ctx, replied); err != nil {
			return "", err
		}
		t.mu.Lock()
	}
	defer t.mu.Unlock()
	return t.conflict, t.err
}

// SyncLoaded is like Sync, but also waits for a load that the directory has requested, unless the role halts.
func (t *ImportTracker) SyncLoaded(ctx context.Context) (conflict string, _ error) {
	if !t.IsReporting() {
		return "", nil
	}
	for {
		_, err := t.Sync(ctx)
		t.mu.Lock()
		conflict, isLoading, isReported := t.conflict, t.isLoading, t.reportedChanges == t.changes
		t.mu.Unlock()
		if err == nil && isLoading {
			err = stream.Sleep(ctx, loadPollInterval)
		}
		if err != nil || isReported && !isLoading {
			return conflict, err
		}
	}
}

// Run sends reports until ctx is done. If the first reply requests it, Run also calls load, which must load the function
// without calling it. t may be nil.
func (t *ImportTracker) Run(ctx context.Context, load func(context.Context) error) {
	if !t.IsReporting() {
		return
	}
	var loader sync.WaitGroup
	defer loader.Wait()
	loadCtx, cancelLoad := context.WithCancel(ctx)
	defer cancelLoad()
	needsLoad, err := t.sendReport(ctx, true)
	if needsLoad {
		loader.Go(func() { t.finishLoad(loadCtx, load(loadCtx)) })
	}
	for err == nil {
		if !t.awaitsLoad() { // A load that is no longer needed would keep records from leaving this node.
			cancelLoad()
		}
		if err = t.awaitReportDue(ctx); err == nil {
			_, err = t.sendReport(ctx, false)
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.err = err
	t.wakeWaitersLocked()
}

func (t *ImportTracker) awaitsLoad() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.isLoading
}

// awaitReportDue waits for a Sync. During a load, an empty report is also due periodically.
func (t *ImportTracker) awaitReportDue(ctx context.Context) error {
	var recheck <-chan time.Time
	if t.awaitsLoad() {
		recheck = time.After(loadRecheckInterval)
	}
	select {
	case <-t.syncStarted:
	case <-recheck:
		t.mu.Lock()
		t.changes++
		t.mu.Unlock()
	case <-ctx.Done():
	}
	return context.Cause(ctx)
}

// sendReport sends what has changed, and reports whether the caller must now load the function.
func (t *ImportTracker) sendReport(ctx context.Context, mayLoad bool) (mustLoad bool, _ error) {
	t.mu.Lock()
	reporter, report, changes, isReported := t.reporter, t.next, t.changes, t.reportedChanges == t.changes
	t.next.Modules, t.next.LoadError = nil, ""
	t.mu.Unlock()
	if isReported {
		return false, nil
	}
	reply, err := reporter(ctx, report)
	if err != nil {
		return false, err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if report.Namespace == t.next.Namespace {
		t.conflict = cmp.Or(t.conflict, reply.Conflict)
	}
	mustLoad, t.isLoadCheck = mayLoad && reply.NeedsLoad, reply.IsLoadCheck
	t.reportedChanges, t.isLoading = changes, reply.NeedsLoad && (t.isLoading || mustLoad)
	t.wakeWaitersLocked()
	return mustLoad, nil
}

// finishLoad records the result of the requested load. A failure is left to the records that need a call, because stored
// responses are useful even where the function cannot run.
func (t *ImportTracker) finishLoad(ctx context.Context, err error) {
	hasFailed := err != nil && ctx.Err() == nil
	t.mu.Lock()
	isLoadCheck := t.isLoadCheck
	if hasFailed && isLoadCheck {
		t.next.LoadError = err.Error()
	}
	t.isLoading, t.next.IsLoaded = false, err == nil
	t.changes++
	t.mu.Unlock()
	if hasFailed && !isLoadCheck {
		t.log.Warn("cannot tell which modules the function imports, so an edit of one may go unnoticed", "err", err)
	}
	wait.Notify(t.syncStarted)
}

func (t *ImportTracker) wakeWaitersLocked() {
	close(t.replied)
	t.replied = make(chan struct{})
}
