// Package frame implements `mode: frame`, in which a long-running program reads requests and prints responses as JSON Lines.
// Every request carries an ID that its responses repeat, so the program may respond in any order and with any number of
// outputs. The mode is unrelated to framing, the splitting of text into records.
//
// The runner of a function is such a program, which also reports facts about itself (runner.go).
package frame

import (
	"sync"
	"sync/atomic"

	"weir/internal/worker/pool"
	"weir/internal/worker/proc"
	"weir/internal/worker/workerconfig"
	"weir/stream"
)

// These constants limit how many unanswered records a process may have.
const (
	// WindowRecords applies unless the role sets a capacity.
	WindowRecords = workerconfig.WindowRecords
	// maxSequentialWindow replaces WindowRecords for a synchronous function, which only gets what it will soon complete.
	maxSequentialWindow = 512
)

// PortDrop marks the empty output by which a program drops a document, instead of leaving it unchanged. No role can have
// a port of that name. It is part of the format of cached responses.
const PortDrop = "(drop)"

// Config describes a role in mode frame.
type Config struct {
	pool.Config
	Capacity int // how many records the processes may have together; 0 means WindowRecords for each
	// MaxTaskRecords limits the records that are offered to one process together.
	MaxTaskRecords int
	// Batched means that each task is a batch, whose end is marked. A process has one at a time, or two if it reads ahead.
	Batched bool
	// EmitsDrops is set if the field drop of a response may have an effect: responses are merged now, or cached for later.
	EmitsDrops bool
	Runner     *Runner // nil unless the program is the runner of a function
}

// Protocol is a pool of processes in mode frame, with what they have shown about their program.
type Protocol struct {
	Pool *pool.Pool

	cfg               Config
	startingProcesses atomic.Int32 // processes that are not ready for input yet
	isAsyncFunction   atomic.Bool  // see IsSequential
	readsAhead        atomic.Bool  // see ReadsAhead
	capacityWarning   sync.Once
}

// New returns a pool without processes.
func New(cfg Config) *Protocol {
	p := &Protocol{cfg: cfg}
	p.Pool = pool.New(cfg.Config, p)
	return p
}

// IsSequential reports whether each process is known to work on one record at a time. That holds for a function, until
// its runner says otherwise. Such a process gets a slow record only when it is idle, so none waits in its pipe.
func (p *Protocol) IsSequential() bool {
	return p.cfg.Runner != nil && !p.cfg.Batched && !p.isAsyncFunction.Load() && p.threads() == 1
}

// ReadsAhead reports whether the processes are runners that receive their next batch during a call.
func (p *Protocol) ReadsAhead() bool { return p.readsAhead.Load() }

// threads returns on how many threads each process calls its function, or 1.
func (p *Protocol) threads() int {
	if p.cfg.Runner == nil {
		return 1
	}
	return max(p.cfg.Runner.Threads, 1)
}

// warnOfUnusedCapacity is called when a call has succeeded, which shows whether the function is async.
func (p *Protocol) warnOfUnusedCapacity() {
	expectsConcurrency := p.cfg.Capacity > p.cfg.Procs && !p.cfg.Calls.NonIdempotent // Lint warns of the other case.
	if expectsConcurrency && p.IsSequential() && p.cfg.Runner.AllowsThreads {
		p.capacityWarning.Do(func() {
			p.cfg.StderrLog.Log.Warn("capacity gives a synchronous function no concurrent calls: set threads", "function", p.cfg.Name)
		})
	}
}

// HasDefaultCapacity reports that the role's settings leave the number of its records to weir.
func (p *Protocol) HasDefaultCapacity() bool {
	return p.cfg.Capacity == 0 && !p.cfg.Calls.NonIdempotent
}

// TaskSize implements pool.Protocol. A task fits into the window of an idle process.
func (p *Protocol) TaskSize(records []stream.Record) int {
	if !p.IsSequential() { // A sequential process takes only as much of a task as it will soon complete.
		records = records[:min(len(records), p.cfg.MaxTaskRecords)]
	}
	total, minCost := 0, p.minCost()
	for i := range records {
		if total += p.cost(&records[i], minCost); total > pool.MaxInFlightBytes {
			return max(i, 1)
		}
	}
	return len(records)
}

// cost returns how many bytes a record counts against pool.MaxInFlightBytes. A record that may have crashed a process takes
// the entire limit, so that no other record is blamed if it does so again.
func (p *Protocol) cost(r *stream.Record, minCost int) int {
	switch {
	case p.Pool.MayHarmProcess(r):
		return pool.MaxInFlightBytes
	case p.cfg.Capacity > 0, p.threads() > 1: // The user has asked for that many records, whatever their size.
		return minCost
	}
	return min(max(len(r.Body)+r.Buffers.Bytes()+1, minCost), pool.MaxInFlightBytes)
}

// minCost returns the cost of a small record, and so determines how many a process may have.
func (p *Protocol) minCost() int {
	if threads := p.threads(); threads > 1 { // A further record would only wait in the process.
		return pool.MaxInFlightBytes / threads
	}
	perProcess := (p.cfg.Capacity + p.cfg.Procs - 1) / p.cfg.Procs
	if p.cfg.Calls.NonIdempotent || perProcess == 1 {
		return pool.MaxInFlightBytes
	}
	if p.IsSequential() && p.HasDefaultCapacity() {
		perProcess = maxSequentialWindow
	}
	return pool.MaxInFlightBytes / max(perProcess, WindowRecords)
}

// NewSession implements pool.Protocol.
func (p *Protocol) NewSession(conn *proc.Conn, queue *pool.Queue, health *pool.Health) pool.Session {
	s := &session{Protocol: p, conn: conn, queue: queue, health: health, ended: make(chan struct{})}
	s.loadDeadline = proc.NewDeadline(&s.mu, s.onSlowLoadLocked)
	return s
}
