// Package roleconfig describes a role that is ready to run: its handler, tap or sink, and the settings that go with it.
// Package assemble builds the description from a pipeline file, and a node runs it. Users know the type as node.Role.
package roleconfig

import (
	"context"
	"sync/atomic"
	"time"

	"weir/consensus/state"
	"weir/internal/connector"
	"weir/internal/connector/filetable"
	"weir/internal/failure/breaker"
	"weir/internal/record/fieldprune"
	"weir/internal/record/linelimit"
	"weir/internal/state/shardhost"
	"weir/internal/worker/readwatch"
	"weir/stream"
	"weir/stream/datapath"
	"weir/topology"
)

// Role configures what a node does for one stage of a pipeline. Exactly one of Handler, Tap and Sink is set. The
// exception is a whole-input role (package internal/whole), which has a Sink that stores its input and a Tap that emits its
// results.
//
// Fields marked "set by weir" are filled in when weir builds the role from a pipeline file.
type Role struct {
	Name         string // "role" matches that role in any pipeline, and "pipeline/role" in only one
	Capacity     int    // how many records are processed concurrently; 0 means 50
	HandlerLoops int    // how many calls of Handler run concurrently; 0 means up to Capacity
	// Procs is the number of child processes to which the Handler passes records, if each of them takes several records at a
	// time. It is used to measure utilization and to size credit. 0 means that the calls of Handler do the work themselves.
	Procs    int
	Attempts int // how often a record may fail before it becomes a dead letter; 0 means 3
	// Backoff is how long a record waits between two attempts. The zero value means 1.5 s to 10 s.
	Backoff stream.Backoff
	// OnOutage says what a Handler that calls a program or an endpoint does while all its calls fail. By default it waits.
	// OnOutage is set by the assembler.
	OnOutage breaker.Policy
	// Outage holds the key `outage`, which says when the circuit breaker opens and when a batch run stops. It is set by weir.
	Outage breaker.Limits
	// Pauses is the total retry delay: the time that a record may spend waiting between attempts, across all roles. It
	// matters for a Tap that cannot reread its input, whose unacked records would be lost. When its node drains, such a Tap
	// waits this much longer for acks.
	Pauses time.Duration
	// Deadline is how long a Handler may make no progress before its records fail (see receive.InletConfig). 0 means no
	// limit.
	Deadline time.Duration
	// DrainTimeout is how long a departing node waits while the role finishes no record. It is at least 30 s.
	DrainTimeout time.Duration
	Linger       time.Duration      // for a Sink: how long records may wait to fill a batch; see receive.InletConfig
	Rate         datapath.Rate      // for a Handler: the limit for all nodes of the role together; zero means none
	Assembly     *datapath.Assembly // for a Handler or Sink: which records it assembles, to merge or order them; may be nil
	Sharing      datapath.Sharing   // for a Handler: how other nodes may steal its work
	// Program is a hash of what the role runs, or empty if that is unknown. Nodes report it, so that the command "weir plan"
	// can tell whether they run the program that a pipeline file specifies.
	Program string
	Handler stream.Handler
	Tap     stream.Tap
	Sink    stream.Sink
	// Digests returns the hashes of the program's files by name, for "weir plan". It is nil if there are no such files.
	// Any goroutine may call it.
	Digests func() map[string]string
	// CodeVersion returns the version of the role's code for "weir status". It may be nil, and is set by weir. Any goroutine may call it.
	CodeVersion func() string
	// Inspect compares the input of a Tap with what was read under the claims, or examines the table of a Sink. Any
	// goroutine may call it. It is set by weir.
	Inspect func(context.Context, []state.Claim) connector.Inspection
	// Remembers means that the role has the setting `remember`, so its Handler needs a response cache. It is set by weir.
	Remembers bool
	// Reads records what the role's processes read, in a run with a data directory. It may be nil, and is set by weir.
	Reads *readwatch.Recorder
	// NonIdempotent means that the role has `idempotent: false`, so it has an output journal even if it is quick. It is set by weir.
	NonIdempotent bool
	// Version returns a hash of everything that determines the Handler's outputs, so that stored outputs are reused only by
	// an identical Handler. It is non-nil only if calls may be expensive. Such a role has an output journal, and when its
	// node leaves, it finishes only the calls that it has started. Version is set by weir.
	Version func() [16]byte
	// OutputHeader returns the headers for each output of a Handler; see send.OutletConfig.Stamp. It must be nil in a
	// pipeline of jobs. It is set by weir.
	OutputHeader func(input *stream.Record, header map[string]string, startedAt time.Time) map[string]string
	// Counted describes the roles downstream of a Tap that accumulate its lines, such as an aggregate. If the Tap reread its
	// input, they would count those lines twice. It is set by weir.
	Counted connector.DownstreamAccumulators
	// HarmOfRepeats says what happens in a pipeline if a Tap delivers lines again. Any goroutine may call it. It is set by weir.
	HarmOfRepeats func(topology.Pipeline) connector.RepeatHarm
	// Pruning decides whether the JSON fields that no later step reads may be removed from the blocks of a Tap. If it is
	// nil, blocks stay complete. It is set by weir.
	Pruning *fieldprune.Gate
	// LocalInput lets a Tap of files find the nodes that have the same ones. It may be nil, and is set by weir.
	LocalInput *LocalInput
	// FileTable says which files a Tap of whole files has finished, or which a Sink has written. It is set by weir.
	FileTable *filetable.Table
	// Quota limits the lines that a Tap may read in a run with --limit. nil means no limit.
	Quota *linelimit.TapQuota
	// CallQuota limits the lines for which a Handler may make calls in a run with --limit. nil means no limit. The
	// caller ends the run when the quota is used up.
	CallQuota *linelimit.CallQuota
	// With lists further roles that a node serves whenever it serves this one. For example, an aggregate comes with a second
	// role that adds up its partial sums.
	With []Role
	// Dir is the directory of the pipeline file. A Sink's file is also recognized by its path relative to Dir, so that the
	// Sink keeps appending to the file after that directory has been moved. Dir is set by weir.
	Dir string
	// Adopt rebuilds the role with the settings that the Raft log has for it, which may differ from those in this node's
	// pipeline file. If Adopt is nil, the role runs as it is. Only one goroutine calls it.
	Adopt func(topology.Pipeline, topology.Role) (Role, error)
	// StartupSettings encodes as a string those properties of the pipeline that the role reads only when it starts. The node
	// restarts the role when an edit of the pipeline changes that string. It is set by weir.
	StartupSettings func(topology.Pipeline) string
	// BuildForFraming builds the role's Tap and Sink for a framing. Its argument is the value of the pipeline file's key `records`:
	// "line" or "block". BuildForFraming is nil if the role has only one way to split its input into records. Only one goroutine calls it.
	BuildForFraming func(records string) (stream.Tap, stream.Sink, error)
	// Shard opens a stateful role on one shard, a key-value store that may be replicated. If Shard is set, Tap and Sink are
	// optional. They are used only if the role started without shards. Shard is set by weir.
	Shard shardhost.Open
	// ShardTakesBuffers means that the sink which Shard opens is a docbuffer.Consumer. It is set by weir.
	ShardTakesBuffers bool
	// NeedsTypedValues, if not nil, reports whether the role is a function that relies on a tap to mark typed values. It is set by weir.
	NeedsTypedValues func() bool
}

// LocalInput describes the files of a tap whose role does not state whether they are shared.
type LocalInput struct {
	Paths string // what the tap reads, as it was configured
	// Site returns a text that is equal on two nodes only if Paths leads to the same directories of one machine, or "" if that is
	// unknown. It changes when the machine boots, so it is never stored.
	Site        func() string
	IsOnNetwork func() bool // reports whether other machines may see the files too
	// HasStandby is set once another node is known to have the same input. The tap must then not rely on its own data directory.
	HasStandby atomic.Bool
}
