// Package pool keeps the long-running processes of a role, and gives them records. Such a program pays its start-up cost
// once, and then handles many records. The pool knows no protocol: a Session talks to each process.
//
//  1. Submit splits records into tasks, and offers them on unbuffered channels.
//  2. Each slot starts a process when its first task arrives (supervise.go). The process's Session takes tasks from a Queue
//     as it has space, writes them, and emits the responses.
//  3. When a process fails records or exits, its Health asks package blame who is at fault, and then returns the records or
//     moves them to a working process.
//
// Every task is completed or nacked before Submit returns. Processes exist only during Run, which may be called again after
// it has returned.
package pool

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/pipes"
	"weir/internal/base/wait"
	"weir/internal/record/takeover"
	"weir/internal/worker/calls"
	"weir/internal/worker/proc"
	"weir/stream"
)

// MaxInFlightBytes limits the unanswered input of a process, though a single record may exceed it. It equals the capacity
// of the stdin pipe, so that the next records are ready when the program finishes one.
const MaxInFlightBytes = pipes.Size

// Config describes the program of a pool.
type Config struct {
	*proc.Program
	Calls *calls.Tracker
	Procs int
	// Screen, if not nil, predicts whether the role will reject the response to a single line. That tells the pool whether
	// a process works.
	Screen func(ctx context.Context, r *stream.Record, response []byte) error
}

// A Protocol is how a pool talks to its program.
type Protocol interface {
	// TaskSize returns how many of the first records may form one task. It is at least 1.
	TaskSize(records []stream.Record) int
	NewSession(conn *proc.Conn, queue *Queue, health *Health) Session
}

// A Session speaks a protocol with one process. It owns the records that it has taken from the Queue.
type Session interface {
	// Serve runs the process until it has exited, and returns the tasks that are left, oldest first. reason is nil if weir
	// has ended the process, and no response is missing. ctx is done when the role stops.
	Serve(ctx context.Context) (unanswered []Unanswered, reason error)
	// EndInput lets the process finish. The result is closed when its responses are final. It is nil if there is nothing to
	// wait for. EndInput may be called repeatedly, from any goroutine.
	EndInput() <-chan struct{}
	// WantsInput reports whether the process, whose writer is running, could soon begin another record.
	WantsInput() bool
}

// Pool is the set of a role's long-running processes on one node.
type Pool struct {
	Config
	// BeforeFinish, if not nil, must succeed before records are finished ahead of their submission.
	BeforeFinish func(context.Context) error

	protocol    Protocol
	log         *slog.Logger
	sharedTasks chan Task // unbuffered; any process receives from it when it has space
	slots       []*slot
	failovers   sync.WaitGroup // the goroutines that move failed tasks to other slots; Run waits for them

	submittedRecords atomic.Int32
	hasResponded     atomic.Bool // some process has responded, which proves that the program speaks the protocol
	hasSucceeded     atomic.Bool
	failedStarts     failedStarts
	crashedRecords   calls.RecordSet // records that were unanswered when their process died
	failure          atomic.Pointer[roleFailure]
	memoryLimit      memoryLimit

	// mayStayBroken is set once a process was replaced for failing everything, until another recovers from a failure by
	// itself. One record may be breaking each process that handles it, as with a failed assertion on a GPU.
	mayStayBroken atomic.Bool
	// beingProbed is set if the last batch was a probe: senders consider this node unhealthy and send it only occasional
	// records. A process starts only for a record, so restarts are then rare and need no backoff.
	beingProbed atomic.Bool

	// RespondedProcesses counts the processes that have responded, and thus have read the role's files, such as its
	// script. The response cache checks those files for edits whenever the count grows.
	RespondedProcesses atomic.Uint64
	filesVersion       atomic.Uint64 // see MarkOutdated
}

// New returns a pool without processes.
func New(cfg Config, protocol Protocol) *Pool {
	p := &Pool{Config: cfg, protocol: protocol, log: cfg.StderrLog.Log, sharedTasks: make(chan Task)}
	for index := range cfg.Procs {
		p.slots = append(p.slots, &slot{index: index, tasks: make(chan Task)})
	}
	return p
}

// Run runs the pool's processes until ctx is done, and they have exited.
func (p *Pool) Run(ctx context.Context) error {
	var group sync.WaitGroup
	p.failedStarts.reset()
	for _, s := range p.slots {
		s.reset()
	}
	for _, s := range p.slots {
		group.Go(func() { p.supervise(ctx, s) })
	}
	group.Wait()
	p.failovers.Wait()
	return context.Cause(ctx)
}

// Finish ends the input of each process, and waits until its responses are final. It returns Failure, or the cause of ctx,
// and may be called again to continue the wait. A later record starts a new process.
func (p *Pool) Finish(ctx context.Context) error {
	var pending []<-chan struct{}
	for _, s := range p.slots {
		if live := s.live.Load(); live != nil {
			if done := live.session.EndInput(); done != nil {
				pending = append(pending, done)
			}
		}
	}
	for _, done := range pending {
		if err := wait.For(ctx, done); err != nil {
			return err
		}
	}
	return p.Failure()
}

// roleFailure is a failure that no record can carry, because the records concerned are already acked.
type roleFailure struct {
	err     error
	roleCtx context.Context // the failure ends with this incarnation of the role
}

// SetFailure records why the run must not succeed. ctx is that of Session.Serve.
func (p *Pool) SetFailure(ctx context.Context, err error) { p.failure.Store(&roleFailure{err, ctx}) }

// Failure returns the error of the last SetFailure since the role started, or nil.
func (p *Pool) Failure() error {
	if f := p.failure.Load(); f != nil && f.roleCtx.Err() == nil {
		return f.err
	}
	return nil
}

// Hungry reports whether the pool is waiting for input: some process wants more, or none is running. Once a record is in
// a program's pipe, its sender cannot take it back for an idle node. If a role runs on several nodes, the inlet therefore
// accepts more records only while the pool is hungry.
func (p *Pool) Hungry() bool {
	isAnyRunning := false
	for _, s := range p.slots {
		if live := s.live.Load(); live != nil && live.conn.IsWriting() {
			if live.session.WantsInput() {
				return true
			}
			isAnyRunning = true
		}
	}
	return !isAnyRunning
}

// Waits returns the reason why a process is waiting to be restarted, or "" if none is.
func (p *Pool) Waits() string {
	for _, s := range p.slots {
		if reason := s.restartReason.Load(); reason != nil {
			return *reason
		}
	}
	return ""
}

// LoadingTime returns for how long the oldest process that has yet to report that it is ready has been loading, or 0.
func (p *Pool) LoadingTime() (longest time.Duration) {
	for _, s := range p.slots {
		if live := s.live.Load(); live != nil && s.isLoading.Load() {
			longest = max(longest, time.Since(live.conn.StartedAt))
		}
	}
	return longest
}

// SetProbed records whether the latest batch only tests this node, or the role's service, after failures.
func (p *Pool) SetProbed(isProbe bool) { p.beingProbed.Store(isProbe) }

// MarkOutdated records that the role's files were edited. A process that was created earlier gets no further batch.
func (p *Pool) MarkOutdated() { p.filesVersion.Add(1) }

// MarkResponded records that the program speaks the protocol.
func (p *Pool) MarkResponded() {
	if !p.hasResponded.Load() {
		p.hasResponded.Store(true)
	}
}

// HasResponded reports whether MarkResponded was called. Until then, a few failures in a row stop the role.
func (p *Pool) HasResponded() bool { return p.hasResponded.Load() }

// SubmittedRecords returns how many records are in the pool, whether or not a process has them.
func (p *Pool) SubmittedRecords() int { return int(p.submittedRecords.Load()) }

// MayHarmProcess reports whether r is a retry that may kill or break its process, and so should have one to itself.
func (p *Pool) MayHarmProcess(r *stream.Record) bool {
	return r.Attempt > 1 && (p.crashedRecords.Contains(r.ID) || p.recordMayBreakProcess())
}

// recordMayBreakProcess reports whether some record seems to leave its process failing all later ones. A program that has
// never succeeded gives no reason to think so.
func (p *Pool) recordMayBreakProcess() bool { return p.mayStayBroken.Load() && p.hasSucceeded.Load() }

// CallSlots returns the slots that the protocol reports, if any.
func (p *Pool) CallSlots() takeover.Slots { return takeover.SlotsOf(p.protocol) }
