// Package taps reads the taps of a node: it claims their partitions in the Raft log, sends their records into the role's
// outlet, and turns the acks into checkpoints. In this package "the log" always means the Raft log.
//
// A [Reader] serves one incarnation of one role. For each partition it repeats these steps:
//
//  1. Decide what to do from the partition's claim, a fencing token in the log (decide.go).
//  2. Read under that claim, from the newest position below which all records are acked (read.go).
//  3. Start a new generation, with new record IDs, if the input was replaced or has grown (reread.go), the tap was edited
//     (migrate.go), or the cluster was recovered (recovery.go).
//
// A role with state, such as an aggregate, emits its stored results through a tap, so a Reader serves it too
// (state_output.go). The package neither starts roles nor opens links.
package taps

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"weir/consensus"
	"weir/internal/dead"
	"weir/internal/roleconfig"
	"weir/internal/state"
	"weir/internal/state/cachestore"
	"weir/node/internal/checkpoint"
	"weir/node/internal/quiesce"
	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/send"
	"weir/topology"
)

// NodeConfig holds what only the taps need from their node.
type NodeConfig struct {
	// Owner is the name under which this node owns the partitions that only it can see, such as local files. The names of
	// those partitions start with it. A later node with the same Owner may resume them.
	Owner   string
	DataDir string // empty if the node has no data directory
	// Expected has, by role, the number of nodes that are launched together with this one. Taps wait for them to join.
	Expected map[string]int
	// InputEnded reports whether a role has received all of its input.
	InputEnded func(ctx context.Context, pipeline, role string) bool
	// AskInputs sends other nodes the input of a tap, and returns their responses, and the nodes that gave none within timeout.
	AskInputs func(_ context.Context, _ []topology.NodeID, own InputReport, timeout time.Duration) (map[topology.NodeID]InputReport, []topology.NodeID)
	// MarkReplaced marks the dead letters of replaced input on all nodes.
	MarkReplaced func(context.Context, dead.Replacement) error
}

// Env holds what all taps of a node share. It outlasts their restarts, and must not be copied.
type Env struct {
	NodeConfig
	Self          topology.Node
	Consensus     *consensus.Consensus
	Checkpoints   *checkpoint.Proposer
	PositionFile  *checkpoint.File // nil if only the log stores positions
	Holds         *quiesce.Holds
	ResponseCache *cachestore.Service // stores the output journals of slow roles
	Budget        *datapath.Budget
	Slack         func() time.Duration // how much to add to timeouts, because the machine is overloaded
	Hooks         *datapath.Hooks      // for the simulator; may be nil
	Log           *slog.Logger

	unfinishedMarks sync.Map // by Key; see unfinished.go
	ownerChoices    sync.Map // Key -> *ownerChoice
}

// Config describes the incarnation of a role whose tap is read.
type Config struct {
	Key         roleconfig.Key
	Role        roleconfig.Role
	Outlet      *send.Outlet
	RoleState   state.Role      // nil unless the role has state
	StoresInput bool            // the role is no plain tap, but emits results for the records that it receives
	Ready       <-chan struct{} // closed when such a role has opened its store
	IsScheduled bool            // the pipeline runs on a schedule
	ReadsLines  bool            // see send.SourceConfig.ReadsLines
	// RecoveryIndex is the first log index after the latest recovery of the cluster when the role started, or 0.
	RecoveryIndex uint64
	// ReadCtx is the lifetime of the reading, and StopReading ends it. Records that were read keep flowing.
	ReadCtx     context.Context
	StopReading context.CancelFunc
	// FailOnError fails the pipeline with an error, unless the context is done.
	FailOnError func(context.Context, error)
	// StoreDeadLetter stores the input that the tap skips. It is nil if the pipeline has no place for dead letters.
	StoreDeadLetter func(context.Context, stream.Letter) error
}
