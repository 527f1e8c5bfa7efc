package shardhost

import (
	"context"

	clusterstate "weir/consensus/state"
	"weir/internal/state"
	"weir/internal/state/store"
	"weir/stream"
	"weir/stream/datapath"
)

// Open is the type of the function that starts a stateful role on one shard. It returns a sink that applies the role's
// input records to the shard's store, and a tap that reads the committed output from that store. The store is empty in a
// new run. Closing the sink also closes the tap.
//
// The tap has one partition. Its interface, stream.SpoolTap, is shared with whole-input roles, but it needs no spool
// files. That interface lets the runner save a few bytes with the role's state, such as the position to resume from. The
// tap must put them in the shard's store.
//
// The sink of a stateful step may implement the additional methods of [weir/internal/state.StepSink]. It may also be a
// [stream.BufferedSink], which delays its acks until it is flushed. Requests to flush reach the sink only if the role has
// ordered input and one of the following holds, so it must not delay its acks otherwise:
//
//   - The node has no data directory.
//   - The pipeline ends with the CLI command that started it.
//   - Another stateful step is downstream.
type Open func(store.Store, Shard) (stream.SpoolTap, stream.Sink, error)

// Shard describes the shard and the environment for which an Open function is called. Its functions are safe for
// concurrent use.
type Shard struct {
	Pipeline, Role string
	Index          int                        // the shard's number within its role, from 0
	Records        string                     // the framing of the output according to the Raft log: "line", "block" or ""
	Kept           func() bool                // reports whether the state is durable, in a data directory or on a backup
	State          func() *clusterstate.State // returns the current cluster state
	// Flow returns a snapshot of the pipeline's progress: how far each source has been read and acked, and how far each
	// stateful role has received it. The snapshot comes from the last poll of the nodes, and the call triggers another poll.
	// Flow may be nil.
	Flow  func() *state.Flow
	Hooks *datapath.Hooks // switches on planted bugs in the simulator

	// Dead stores a dead letter that belongs to no input record. It is nil if there is nowhere to store dead letters.
	Dead func(context.Context, stream.Letter) error
}

// Planted bugs, which the simulator switches on to show that its checkers detect them.
const (
	BugAckBeforeCopy datapath.Bug = "ack before the copy" // The owner acks a commit before it is replicated to the backup.
	BugOldOwnerEmits datapath.Bug = "old owner emits"     // An owner that was replaced continues to commit and emit.
)
