// Package line implements `mode: line`, in which a long-running program reads lines, and responds to each with exactly one
// line, in order.
//
// A response does not identify its line, so one missing or surplus response would shift all later ones to the wrong
// records. These rules prevent that:
//
//   - A process has only one task at a time.
//   - No record of a task is complete until there are exactly as many responses as lines. To be sure that no surplus
//     response follows, the reader waits until the process is asleep, in the kernel's sense (surplus.go).
//   - If the role pairs responses with records, that check follows every record (lockstep.go).
//   - A surplus that those checks miss is left over at the end of the output (audit.go).
//
// Such a program cannot report its state, so this package has to observe it, and to wait for silence (silence.go).
package line

import (
	"context"
	"sync/atomic"
	"time"

	"weir/internal/record/outputsplit"
	"weir/internal/worker/pool"
	"weir/internal/worker/proc"
	"weir/stream"
)

var newline = []byte{'\n'}

// Config describes a role in mode line.
type Config struct {
	pool.Config
	Role string
	// Batched means that each task is a batch, whose lines are preceded by a line with their count.
	Batched bool
	// PairsResponses is set if weir merges each response into its record, or stores it under that record. A shifted response
	// would then be a wrong result, and not only one in the wrong place.
	PairsResponses    bool
	UnbufferedCommand string // a variant of the command that does not buffer its output; empty if unknown
	// HadCountMismatch is set once the program has responded to some lines with more or fewer lines.
	HadCountMismatch *atomic.Bool
}

// Protocol is a pool of processes in mode line, with what they have shown about their program.
type Protocol struct {
	Pool *pool.Pool
	// TrackResponses returns the list for the responses of a new process. It is nil without a response cache, and may return nil.
	TrackResponses func() StoredResponses
	// Only tests change these timeouts, which must happen before the first task.
	FirstResponseTimeout, IdleTimeout, SilenceTimeout time.Duration

	cfg Config
	// blocksOnStdin is set if the program was seen to block in a read of stdin between tasks. If it is blocked on anything
	// else, it is therefore still working on a line.
	blocksOnStdin atomic.Bool
	// isSequential is set if the program was last seen to wait for input without other threads or children. It then works
	// on one line at a time, however many it has read into its buffer.
	isSequential atomic.Bool
	// raisedSilenceNanos is twice the silence timeout at which we last closed a process's stdin, and no response was missing.
	raisedSilenceNanos atomic.Int64
	startupNanos       atomic.Int64 // time from the start of the newest process to its first response
}

// New returns a pool without processes.
func New(cfg Config) *Protocol {
	p := &Protocol{cfg: cfg, FirstResponseTimeout: firstResponseTimeout, IdleTimeout: idleWaitTimeout, SilenceTimeout: minSilenceTimeout}
	p.Pool = pool.New(cfg.Config, p)
	return p
}

// TaskSize implements pool.Protocol. A failure repeats the entire task, so a record is alone if it has failed before, or if
// the role is not idempotent.
func (p *Protocol) TaskSize(records []stream.Record) int {
	bytes := 0
	for i := range records {
		bytes += len(records[i].Body) + len(newline)
		runsAlone := records[i].Attempt > 1 || p.cfg.Calls.NonIdempotent
		if runsAlone || bytes > pool.MaxInFlightBytes {
			return max(i, 1)
		}
	}
	return len(records)
}

// NewSession implements pool.Protocol.
func (p *Protocol) NewSession(conn *proc.Conn, queue *pool.Queue, health *pool.Health) pool.Session {
	s := &session{Protocol: p, conn: conn, queue: queue, health: health, counted: make(chan struct{})}
	s.silenceCheck = proc.NewDeadline(&s.mu, s.onSilenceLocked)
	return s
}

// BlocksOnStdin reports whether weir can see when a process has finished its lines.
func (p *Protocol) BlocksOnStdin() bool { return p.blocksOnStdin.Load() }

// EmitResponses emits the newline-terminated responses to the lines of r, as records of the allowed size.
func (p *Protocol) EmitResponses(ctx context.Context, text []byte, r *stream.Record, em stream.Emitter) error {
	for body := range outputsplit.Records(text, p.cfg.MaxOutput-len(newline)) {
		if err := em.Emit(ctx, stream.Out{Body: body, Key: r.Key, Header: r.Header}); err != nil {
			return err
		}
	}
	return nil
}
