package shardhost

import (
	"context"
	"log/slog"

	"weir/consensus"
	"weir/internal/state"
	"weir/internal/state/store"
	"weir/stream"
)

// Open makes the two halves of a role for one shard. A new run has an empty store. Closing the sink ends both halves.
//
// The tap has one partition, and keeps its note in the store. The sink may be a [weir/internal/state.StepSink].
// Only the sink of an ordered role may be a [stream.BufferedSink], and only without a data directory or in the run of a command.
type Open func(store.Store, Shard) (stream.SpoolTap, stream.Sink, error)

// Shard tells an Open where it runs. Any goroutine may call its functions.
type Shard struct {
	Pipeline, Role string
	Index          int         // It counts from 0.
	Records        string      // This is how the log says that the output is cut: "line", "block" or "".
	Kept           func() bool // It reports whether a data directory or a backup has the state.
	State          func() *consensus.State
	Flow           func() *state.Flow // It returns the newest that is known, and has the nodes asked again. It may be nil.
	Hooks          *stream.Hooks
	Log            *slog.Logger

	// Dead stores a dead letter that belongs to no record. It is nil if there is no place for it.
	Dead func(context.Context, stream.Letter) error
}

// These are bugs for the simulator to find.
const (
	BugAckBeforeCopy stream.Bug = "ack before the copy"
	BugOldOwnerEmits stream.Bug = "old owner emits"
)
