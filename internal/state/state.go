// Package state defines the contract between a node and a role that keeps state, such as an aggregate, a dedupe
// step or a program with `mode: whole`. Such a role has two halves: an input that stores records, and taps that
// read its output.
//
//	records ──> Input ──> one commit: the records' IDs, the state, the output ──> a tap for each partition ──> records
//
// Because of the single commit, a record takes effect exactly once, and an output has the same ID no matter which
// incarnation of the role emits it. Package operator follows this scheme exactly. A whole-input role first commits its
// input together with the IDs, and later commits each result before it emits any part of it.
//
// There are two implementations: replicated shards (package shardhost) and local spool files (NewSpoolRole). The
// contract does not cover their storage formats: see DESIGN.md.
package state

import (
	"context"
	"time"

	"weir/internal/base/fieldpath"
	"weir/stream"
	"weir/stream/wire"
)

// Input is the half of a role that stores incoming records. A sink has only this half. Its methods are safe for
// concurrent use.
type Input interface {
	// Attach makes the input the handler of an inlet, the role's receiving end. The inlet may run once Begin has returned.
	Attach(*stream.InletConfig)
	// Begin blocks until records can be stored. ctx also bounds all later commits.
	Begin(ctx context.Context) error
	// Run does the input's background work until ctx is done or that work fails. It must be called after Begin.
	Run(ctx context.Context) error
	// TakeLate makes the input accept late records, or stop doing so. A record is late if it arrives after its source
	// record was acked, as it can over a lossy edge. See [stream.SinkHandler].
	TakeLate(on bool)
	// Handlers returns the handler of each partition, for its statistics. It may return none until Begin has returned.
	Handlers() []*stream.SinkHandler
	// Missing returns, by field, how many lines lacked a field that the role needs.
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

	// The methods from Kept to Cut are those of [stream.SpoolTap], combined over all partitions.
	//
	// Kept reports whether the state is durable, so that it survives a restart of the node.
	Kept() bool
	// Waits returns the pending work for status output: the size of the queued input, a description of when it will be
	// processed, and any error that is being retried.
	Waits() (bytes int64, schedule, failure string)
	// Late returns a channel that is signaled when records arrive after the end of the input.
	Late() <-chan struct{}
	// Holds reports the unfinished work: whether input is still being collected, and whether output is yet to be read.
	Holds() (openInput, unreadOutput bool)
	// Periodic reports whether the role produces output before its input ends.
	Periodic() bool
	// Cut ends the current period of a periodic role, so that the result for the input so far is produced.
	Cut()

	// Movable reports whether the orchestrator may assign the state to another node. If so, the partitions have the
	// names that the Raft log gives them.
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
	HeldBy string    // the input that holds the watermark back; "" if all input has ended or is idle
	Silent bool      // the input named by HeldBy has delivered no line
	Late   uint64    // how many lines have arrived too late for their window
}

// StepSink is the set of methods that the sink half of a stateful step has in addition to those of a stream.Sink.
// A wrapper around such a sink must embed it.
type StepSink interface {
	stream.HandlerRunner // Run works in the background, and its error fails the pipeline.
	fieldpath.MissingCounter
	// LowWater receives each new low-water mark, below which all records of a source are acked. It must not block.
	LowWater(wire.LowWater)
	// Watermark is as in Role.
	Watermark() *Watermark
	// Dropped is as in Role.
	Dropped() uint64

	// A [stream.SinkHandler] calls the remaining methods to collect the step's dead letters, and to delay the acks of
	// its input until the output is acked.
	//
	// Prepare precedes each Write. It gives each record's location in the input, and whether dead letters can be stored.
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
