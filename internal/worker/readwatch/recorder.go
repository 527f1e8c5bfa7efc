// Package readwatch records what the processes of a role read, and reports it to the data directory of their run. DESIGN.md has
// the rules.
package readwatch

import (
	"context"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/wait"
	"weir/internal/responsecache/importlist"
	"weir/internal/responsecache/readlist"
)

const (
	// enablingVariable asks the runner of a function for notices.
	enablingVariable = "WEIR_RUNNER_READS=1"
	// Each report costs a durable write, so the pause after one grows by reportDelayStep, up to maxReportDelay. What a program reads
	// when it starts is thus on disk almost immediately.
	reportDelayStep, maxReportDelay = 5 * time.Millisecond, time.Second
	// briefFlushTimeout bounds the wait for a data directory whose node may be gone.
	briefFlushTimeout = 2 * time.Second
)

// A Scope says where a role reads, and what does not count.
type Scope struct {
	readlist.Source
	Root string // the folder to watch, without links; "" for none
	// IsShipped means that Root is a copy, whose modification times mean nothing to the data directory.
	IsShipped bool
	// Ignores reports whether the use of the file or directory at an absolute path need not be recorded.
	Ignores func(path string, isDir bool) bool
	// IsFunction and IsPython say what the role's processes report by themselves.
	IsFunction, IsPython bool
	// IsSource reports whether a file is named like source code.
	IsSource func(name string) bool
	// Notices has what a program asks according to its text, such as the variables that a shell command names.
	Notices []readlist.Notice
}

func (s *Scope) isInRoot(path string) bool {
	return s.Root != "" && strings.HasPrefix(path+"/", s.Root+"/")
}

// nameOf returns the name of a path in a readlist.Key.
func (s *Scope) nameOf(path string) string {
	if name, err := filepath.Rel(s.Dir, path); err == nil && s.isInRoot(path) {
		return name
	}
	return path
}

// A Recorder serves one role on one node. It does nothing outside Attach and the returned stop, and costs nothing until the
// role's first process starts. The methods are safe for concurrent use, and a nil Recorder records nothing.
type Recorder struct {
	NewScope func() Scope

	current atomic.Pointer[recording]
}

// A recording lasts from one start of a role to its stop.
type recording struct {
	reporter importlist.Reporter
	ctx      context.Context // ends the goroutines
	group    sync.WaitGroup

	begin sync.Once
	log   atomic.Pointer[accessLog] // nil until the first process starts

	reporting chan struct{}   // a cancelable mutex that protects unsent, and serializes accessLog.collect
	unsent    readlist.Report // what the directory has not confirmed
}

// Attach connects a role that is starting to the data directory of its run. reporter is nil if there is none. stop sends the
// last report, and must be called when the role's processes have exited.
func (r *Recorder) Attach(reporter importlist.Reporter) (stop func()) {
	if r == nil || reporter == nil {
		return func() {}
	}
	ctx, cancel := context.WithCancel(context.Background())
	rec := &recording{reporter: reporter, ctx: ctx, reporting: make(chan struct{}, 1)}
	r.current.Store(rec)
	return func() {
		rec.begin.Do(func() {}) // waits for a BeforeStart, and disables any later one
		cancel()
		r.FlushBriefly() // A run that has finished has had a Flush, and the successor of any other reads again.
		r.current.CompareAndSwap(rec, nil)
		if log := rec.log.Load(); log != nil {
			log.close()
		}
		rec.group.Wait()
	}
}

// BeforeStart must precede the start of each process.
func (r *Recorder) BeforeStart(cmd *exec.Cmd) {
	rec := r.recording()
	if rec == nil {
		return
	}
	rec.begin.Do(func() {
		log := newAccessLog(r.NewScope())
		rec.log.Store(log)
		rec.group.Go(log.follow)
		rec.group.Go(func() { rec.reportChanges(log.changed) })
	})
	if log := rec.log.Load(); log != nil && log.IsFunction {
		cmd.Env = append(cmd.Environ(), enablingVariable)
	}
}

// Add records a notice of a function's runner. It does no I/O.
func (r *Recorder) Add(notice readlist.Notice) {
	if rec := r.recording(); rec != nil && rec.log.Load() != nil {
		rec.log.Load().addNotice(notice)
	}
}

// Flush returns when the data directory has all that has happened so far.
func (r *Recorder) Flush(ctx context.Context) error {
	if rec := r.recording(); rec != nil {
		return rec.report(ctx)
	}
	return nil
}

// FlushBriefly is Flush for a caller that must go on. What it cannot report is left to the next report.
func (r *Recorder) FlushBriefly() {
	ctx, cancel := context.WithTimeout(context.Background(), briefFlushTimeout)
	defer cancel()
	_ = r.Flush(ctx)
}

func (r *Recorder) recording() *recording {
	if r == nil {
		return nil
	}
	return r.current.Load()
}

func (rec *recording) reportChanges(changed chan struct{}) {
	for delay := time.Duration(0); wait.For(rec.ctx, changed) == nil; {
		_ = rec.report(rec.ctx) // An error means that the role or the node is stopping.
		delay = min(delay+reportDelayStep, maxReportDelay)
		_ = wait.Sleep(rec.ctx, delay) // The loop's condition checks ctx.
	}
}

func (rec *recording) report(ctx context.Context) error {
	log := rec.log.Load()
	if log == nil {
		return nil
	}
	if err := wait.Acquire(ctx, rec.reporting); err != nil {
		return err
	}
	defer func() { <-rec.reporting }()
	log.collect(&rec.unsent)
	if len(rec.unsent.Facts)+len(rec.unsent.Writes)+len(rec.unsent.Gap) == 0 {
		return nil
	}
	_, err := rec.reporter(ctx, importlist.Report{Reads: &rec.unsent})
	if err == nil {
		rec.unsent = readlist.Report{}
	}
	return err
}
