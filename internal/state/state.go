// Package state defines the contract between a node and a role that keeps state, such as an aggregate, a dedupe
// step or a program with `mode: whole`. Such a role has two halves. Its input stores records, like a sink. Its stored
// output is then read back by taps, as if it came from outside the pipeline. The state may be divided into partitions,
// such as shards, and each partition has its own tap.
//
//	records ──> Input ──> one commit: the records' IDs, the state, the output ──> a tap for each partition ──> records
//
// A record's ID is committed together with its effect, so a redelivered record is recognized and takes effect exactly
// once. An output is emitted only after it is committed, so it has the same ID no matter which incarnation of the role
// emits it. Package operator follows this scheme exactly. A whole-input role first commits its input together with the
// IDs, and later commits each result before it emits any part of it.
//
// There are two implementations: replicated shards (package shardhost) and local spool files (NewSpoolRole). The
// contract does not cover their storage formats: see DESIGN.md.
package state

import (
	"context"
	"time"

	"weir/internal/base/fieldpath"
	"weir/stream"
	"weir/stream/receive"
	"weir/stream/sinkhandler"
	"weir/stream/wire"
)

// Input is the half of a role that stores incoming records. A sink has only this half. Its methods are safe for
// concurrent use.
type Input interface {
	// Attach makes the input the handler of an inlet, the role's receiving end. The inlet may run once Begin has returned.
	Attach(*receive.InletConfig)
	// Begin blocks until records can be stored. ctx also bounds all later commits.
	Begin(ctx context.Context) error
	// Run does the input's background work until ctx is done or that work fails. It must be called after Begin.
	Run(ctx context.Context) error
	// TakeLate sets whether the input accepts records that arrive after their source record was acked. That can happen
	// downstream of a lossy edge, because the tap does not wait for the records on such an edge. See [sinkhandler.Handler].
	TakeLate(on bool)
	// Handlers returns the handler of each partition, for its statistics. It may return none until Begin has returned.
	Handlers() []*sinkhandler.Handler
	// Missing returns, for each JSON field that the role reads, how many lines lacked it.
	Missing() []fieldpath.Count
	// Close closes both halves. The stored state is retained.
	Close() error
}

// Role is the state of a role on one node: its input, and the taps that read its output. Its methods are safe for
// concurrent use.
type Role interface {
	Input

	// Tap returns the tap that reads the output of a partition. It may return nil until Begin has returned.
	Tap(partition string) stream.SpoolTap

	// The methods from Kept to Cut are those of the partitions' taps ([stream.SpoolTap]), combined over all partitions.
	//
	// Kept reports whether the state is durable, so that it survives a restart of the node.
	Kept() bool
	// Waits returns the pending work for status output: the size of the queued input, a description of when it will be
	// processed, and any error that is being retried.
	Waits() (bytes int64, schedule, failure string)
	// Late returns a channel that is signaled when more records arrive although the role's input had already ended.
	Late() <-chan struct{}
	// Holds reports the unfinished work: whether input is still being collected, and whether output is yet to be read.
	Holds() (openInput, unreadOutput bool)
	// Periodic reports whether the role divides its input into periods of time, and produces a result for each, instead of
	// one when the input ends.
	Periodic() bool
	// Cut ends the current period of a periodic role, so that the result for the input so far is produced.
	Cut()

	// Movable reports whether the orchestrator may assign the state to another node. If so, the partitions are named after
	// shards in the Raft log. Otherwise they are named after this node.
	Movable() bool
	// Stalled describes what the state has been waiting for unusually long, such as a full disk, or returns "".
	Stalled() string
	// Watermark returns the role's event-time watermark, or nil if the role does not close windows by event time.
	Watermark() *Watermark
	// Dropped returns how many duplicate lines a dedupe step has dropped since the role last started.
	Dropped() uint64
}

// Watermark describes up to which event time the windows of a role are closed, and what keeps that time from advancing.
type Watermark struct {
	Time   time.Time // zero if there is no watermark yet
	HeldBy string    // the upstream input that keeps the watermark from advancing; "" if all have ended or are idle
	Silent bool      // the input named by HeldBy has delivered no line
	Late   uint64    // how many lines have arrived too late for their window
}

// StepSink is the set of extra methods of a stream.Sink that stores the input of a stateful step, such as dedupe. They
// are found by a type assertion, so a wrapper around such a sink must embed StepSink too.
type StepSink interface {
	stream.HandlerRunner // Run works in the background, and its error fails the pipeline.
	fieldpath.MissingCounter
	// LowWater receives each new low-water mark, below which all records of a source are acked. It must not block.
	LowWater(wire.LowWater)
	// Watermark is as in Role.
	Watermark() *Watermark
	// Dropped is as in Role.
	Dropped() uint64

	// The methods from here on are for the [sinkhandler.Handler] that writes to the sink. It uses them to collect the step's
	// dead letters, and to delay the acks of the step's input until the output is acked.
	//
	// Prepare is called before each Write. origins says where each record comes from in the pipeline's input, and
	// canDeadLetter whether dead letters can be stored.
	Prepare(origins []string, canDeadLetter bool)
	// Failed returns the lines of a written record that must become dead letters.
	Failed(stream.ID) (stream.FailedLines, error)
	// HoldsAcks reports whether a record may be acked only when its output is.
	HoldsAcks() bool
	// AfterOutput calls ack once all output committed so far is acked.
	AfterOutput(ack func())
	// AskFlush asks downstream sinks to flush their buffers, because an upstream role is waiting for acks.
	AskFlush()
}
