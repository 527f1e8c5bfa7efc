package shardhost

import (
	"context"
	"log/slog"

	"weir/consensus"
	"weir/internal/state"
	"weir/internal/state/store"
	"weir/stream"
)

// Open is a factory for the two halves of a stateful role over one shard's store: a sink that applies records to
// the store, and a tap that reads the committed output. The store is empty in a new run. Closing the sink closes
// both halves.
//
// The tap has one partition, and keeps the metadata that the runner gives it in the store. The sink may be a
// [weir/internal/state.StepSink]. Only the sink of a role with ordered input may be a [stream.BufferedSink], and only
// if the node has no data directory or the pipeline is tied to a running command.
type Open func(store.Store, Shard) (stream.SpoolTap, stream.Sink, error)

// Shard describes the shard and the environment for which an Open function is called. Its functions are safe for
// concurrent use.
type Shard struct {
	Pipeline, Role string
	Index          int                     // the shard's number within its role, from 0
	Records        string                  // how the output is framed according to the Raft log: "line", "block" or ""
	Kept           func() bool             // reports whether the state is durable, in a data directory or on a backup
	State          func() *consensus.State // returns the current cluster state
	Flow           func() *state.Flow      // returns the latest progress of upstream nodes, and triggers another poll; may be nil
	Hooks          *stream.Hooks
	Log            *slog.Logger

	// Dead stores a dead letter that belongs to no input record. It is nil if there is nowhere to store dead letters.
	Dead func(context.Context, stream.Letter) error
}

// Bugs that the simulator injects, to show that its checks detect them.
const (
	BugAckBeforeCopy stream.Bug = "ack before the copy"
	BugOldOwnerEmits stream.Bug = "old owner emits"
)
