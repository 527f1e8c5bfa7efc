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
// The tap has one partition. As a stream.SpoolTap it also persists a few bytes of metadata for the runner. It must put
// them in the store, and needs no spool files.
//
// The sink of a stateful step may implement the additional methods of [weir/internal/state.StepSink]. A
// [stream.BufferedSink], which delays its acks until it is flushed, is allowed only if both of these hold:
//
//   - The role has ordered input.
//   - The node has no data directory, or the pipeline ends with the CLI command that started it.
type Open func(store.Store, Shard) (stream.SpoolTap, stream.Sink, error)

// Shard describes the shard and the environment for which an Open function is called. Its functions are safe for
// concurrent use.
type Shard struct {
	Pipeline, Role string
	Index          int                     // the shard's number within its role, from 0
	Records        string                  // the framing of the output according to the Raft log: "line", "block" or ""
	Kept           func() bool             // reports whether the state is durable, in a data directory or on a backup
	State          func() *consensus.State // returns the current cluster state
	// Flow returns how far the pipeline's records had traveled at the last poll of the nodes, and triggers another poll. It
	// may be nil.
	Flow  func() *state.Flow
	Hooks *stream.Hooks // switches on planted bugs in the simulator
	Log   *slog.Logger

	// Dead stores a dead letter that belongs to no input record. It is nil if there is nowhere to store dead letters.
	Dead func(context.Context, stream.Letter) error
}

// Planted bugs, which the simulator switches on to show that its checkers detect them.
const (
	BugAckBeforeCopy stream.Bug = "ack before the copy" // A commit returns before the backup has it.
	BugOldOwnerEmits stream.Bug = "old owner emits"     // An owner that was replaced continues to commit and emit.
)
