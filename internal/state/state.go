// Package state is the contract between a node and a role that keeps state, such as an aggregate, a dedupe or a program with mode: whole.
//
//	records ──> Input ──> one commit: the records' IDs, the state, the output ──> a tap for each partition ──> records
//
// So a record has its effect once, and an output has the same ID whichever start of the role emits it. Package operator does exactly
// that. A whole role commits its input with the IDs, and later each result before any of it is emitted.
//
// Shards (package host) and spool files (Spool) implement the contract. How they store is their own matter: see DESIGN.md.
package state

import (
	"context"
	"time"

	"weir/internal/base/fieldpath"
	"weir/stream"
	"weir/stream/wire"
)

// Input is the half of a role that stores records. A sink has only this half. Any goroutine may call its methods.
type Input interface {
	// Attach makes it the handler of an inlet, which may run once Begin has returned.
	Attach(*stream.InletConfig)
	// Begin waits until records can be stored. Commits last as long as ctx.
	Begin(ctx context.Context) error
	// Run does the work between records, until ctx is done or that fails. It follows Begin.
	Run(ctx context.Context) error
	// TakeLate is that of [stream.SinkHandler].
	TakeLate(on bool)
	// Handlers returns one for each partition, for their counts. There may be none until Begin has returned.
	Handlers() []*stream.SinkHandler
	// Missing counts the lines that lack a field.
	Missing() []fieldpath.Count
	// Close ends both halves. What is stored stays.
	Close() error
}

// Role is the state of a role on one node. Any goroutine may call its methods.
type Role interface {
	Input

	// Tap returns what has the output of a partition. It may be nil until Begin has returned.
	Tap(partition string) stream.SpoolTap

	// These are the methods of [stream.SpoolTap], for all partitions together.
	Kept() bool
	Waits() (bytes int64, when, fault string)
	Late() <-chan struct{}
	Holds() (open, cut bool)
	Periodic() bool
	Cut()

	// Movable reports whether the leader may give the state to another node. If so, the names of its partitions are those of the log.
	Movable() bool
	// Stalled says for what the state has waited unusually long, or returns "".
	Stalled() string
	// Watermark returns nil unless the role closes windows by the time of its lines.
	Watermark() *Watermark
	// Dropped counts the lines that a dedupe has dropped since this start of the role.
	Dropped() uint64
}

// Watermark says how far the windows of a role are closed, and why not further.
type Watermark struct {
	Time   time.Time // zero: there is none yet
	HeldBy string    // "": all input has ended or is idle
	Silent bool      // No line has come from there.
	Late   uint64    // lines
}

// StepSink is what the sink of an operator has beside the methods of any sink. A wrapper of that sink embeds it.
type StepSink interface {
	stream.HandlerRunner // Run works beside the sink, and its error fails the pipeline.
	fieldpath.MissingCounter
	// LowWater gets each new mark, and does not block.
	LowWater(wire.LowWater)
	// Watermark is that of Role.
	Watermark() *Watermark
	// Dropped is that of Role.
	Dropped() uint64

	// A [stream.SinkHandler] calls these, and package stream describes them.
	Prepare(at []string, letters bool)
	Failed(stream.ID) (stream.FailedLines, error)
	HoldsAcks() bool
	AfterOutput(ack func())
	AskFlush()
}
