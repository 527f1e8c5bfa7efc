package runner

import (
	"time"

	"weir/internal/connector"
	"weir/internal/fieldprune"
	"weir/internal/linelimit"
	"weir/internal/state/shardhost"
	"weir/stream"
	"weir/topology"
)

// Role is what a node does in a pipeline. Exactly one of Handler, Tap and Sink is set, or a Tap and a Sink that belong together
// (node/whole).
type Role struct {
	Name         string // "role" means that role of any pipeline, "pipeline/role" of one
	Capacity     int    // records worked on at once; 0 = 50
	HandlerLoops int    // calls of Handler at once; 0 = up to Capacity
	Procs        int    // processes of Handler, where these work on several records at once; 0 = the calls of Handler work
	Attempts     int    // how often a record may fail before it is a dead letter; 0 = 3
	// Backoff is how long a record waits between two attempts; zero = 1.5 s to 10 s.
	Backoff stream.Backoff
	// Pauses is how long a record may wait between its attempts in all roles together. A Tap that cannot read its records again
	// waits so much longer for them when its node leaves.
	Pauses time.Duration
	// Deadline is how long a Handler may make no progress before its records fail: see stream.InletConfig. 0 = for ever.
	Deadline time.Duration
	// Patience is how long a node that leaves waits while the role finishes no record. The least is 30 s.
	Patience time.Duration
	Linger   time.Duration  // of a Sink: see stream.InletConfig
	Rate     stream.Rate    // of a Handler: the most that all nodes of the role take together; zero = no limit
	Gather   *stream.Gather // of a Handler or Sink: which records it waits for; nil: none
	Sharing  stream.Sharing // of a Handler: how other nodes may help with its records
	Program  string         // a hash of what the role runs, by which plan compares nodes; "" = unknown
	Handler  stream.Handler
	Tap      stream.Tap
	Sink     stream.Sink
	// Digests returns hashes of the files that its program is made of, by name, for plan; nil: it has none. Any goroutine may call it.
	Digests func() map[string]string
	// Remembers says that the Handler needs a store of answers. Assemble sets it.
	Remembers bool
	// Version returns a hash of all that decides the outputs of a Handler whose calls may be costly. Such a role has a journal, and halts
	// when its node leaves. It is nil for any other. Assemble sets it.
	Version func() [16]byte
	// Generation is the first generation of each partition of a Tap; 0 = a random one. With it, a further pass of a pipeline
	// (topology.PassName) gives the same input the same IDs. It must be random itself, and the Tap must be replayable.
	Generation uint64
	// Counted says what the whole roles downstream of a Tap keep of its lines. Assemble sets it.
	Counted connector.Counted
	// Pruning lets the blocks of a Tap lose their unread fields; nil: they stay whole. Assemble sets it.
	Pruning *fieldprune.Gate
	// Quota has the lines that a Tap may read in a run with --limit; nil: any number.
	Quota *linelimit.Tap
	// CallQuota has the lines for which a Handler may make calls in such a run; nil: any number. The caller ends the run when it is spent.
	CallQuota *linelimit.Calls
	// With are roles that each node of this role serves too, such as the one that adds up the partial sums of an aggregate.
	With []Role
	// Dir is the directory of the pipeline file. A Sink continues its file there when the directory has moved. Assemble sets it.
	Dir string
	// Adopt returns the role as it runs in a pipeline, with that pipeline's settings; nil: it runs as it is. One goroutine calls it.
	Adopt func(topology.Pipeline, topology.Role) (Role, error)
	// Premises returns what the role concludes from a pipeline when it starts. It starts again when that changes. Assemble sets it.
	Premises func(topology.Pipeline) string
	// Cut returns Tap and Sink for records that are "line" or "block"; nil: the role has one way to cut its input. One goroutine calls it.
	Cut func(records string) (stream.Tap, stream.Sink, error)
	// Shard opens the role over a store of keyed state, which may have a copy. Tap and Sink are then optional, and used only where the role
	// has begun without a store or runs beside older nodes. Assemble sets it.
	Shard shardhost.Open
}

// cutAs has a tap cut its input as the log says, whatever the file of this node says. A merge relies on the lines of the log, and
// positions on either cut.
func (c *Role) cutAs(r topology.Role) (err error) {
	if c.Cut != nil && (r.Records == "line" || r.Records == "block" && !connector.TapCapabilitiesOf(c.Tap).ReadsOnce) {
		c.Tap, c.Sink, err = c.Cut(r.Records)
	}
	return err
}
