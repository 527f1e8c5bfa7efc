package node

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"time"

	"weir/internal/cluster/callerdir"
	"weir/internal/cluster/logbuffer"
	"weir/internal/roleconfig"
	"weir/node/api"
	"weir/topology"
)

const (
	// defaultPort is the default UDP port.
	defaultPort = ":7411"
	// secretBytes is the length of a cluster's shared secret.
	secretBytes = 32
	// minMemoryBytes is the smallest allowed Config.Memory: enough for one batch of records on each of a few links.
	minMemoryBytes = 1 << 20
)

// Role is one stage of a pipeline that a node can run: a tap, a handler or a sink. [Assemble] builds one from a pipeline
// file. To build your own, set Name, and one of Tap, Handler and Sink. A role that needs its entire input has a Sink and a Tap.
//
//   - Name is "role", which matches that role in any pipeline, or "pipeline/role".
//   - Capacity is how many records are processed concurrently (default 50), in at most HandlerLoops calls. Procs is the number
//     of child processes to which the Handler passes them, if any.
//   - Attempts is how often a record may fail before it becomes a dead letter (default 3), and Backoff its wait between attempts.
//   - Deadline is how long a Handler may make no progress before its records fail. 0 means no limit.
//   - DrainTimeout is how long a departing node waits while the role finishes no record. It is at least 30 s.
//   - Linger is how long the records of a Sink may wait to fill a batch.
//   - With lists further roles that a node serves whenever it serves this one.
//
// Only weir sets OnOutage, Outage, Pauses, Rate, Assembly, Sharing, Program, Digests, CodeVersion, Inspect, Remembers, Reads,
// NonIdempotent, Version, OutputHeader, Counted, HarmOfRepeats, Pruning, LocalInput, FileTable, Quota, CallQuota, Dir, Adopt,
// StartupSettings, BuildForFraming, Shard, ShardTakesBuffers and NeedsTypedValues.
type Role = roleconfig.Role

// Config configures a [Node]. The zero value describes a single-node cluster on port 7411 that has no roles and stores
// nothing on disk.
type Config struct {
	// ID is the node's name. If it is empty, a name is generated from the first role and a random suffix.
	ID topology.NodeID
	// Roles are the roles that this node offers to run.
	Roles []Role
	// Tags list capabilities of the node that a role may require. At most 16 are allowed.
	Tags []string
	// Zone is the node's failure domain, such as a rack, and may be empty. Voters are spread across zones.
	Zone string
	// AllowExec lets the node run programs that it was not configured with: any command that a pipeline in the cluster
	// names, whichever node submitted that pipeline.
	AllowExec bool
	// Pipelines are created at start-up. One whose name already exists in the cluster is skipped.
	Pipelines []topology.Pipeline
	// Join lists the host:port addresses of some nodes of the cluster to join, the seed nodes. If it is empty, the node
	// creates a new cluster that consists only of itself.
	Join []string
	// JoinWait is how long Run tries to find a cluster before it fails. 0 means forever.
	JoinWait time.Duration
	// Secret is the cluster's shared secret of 32 bytes. If it is nil, a random one is generated, and Join must be empty.
	Secret []byte
	// Listen is the host:port of the node's UDP socket. The default is :7411.
	Listen string
	// Advertise is the host or host:port at which peers should reach this node. The default is the bound address, or the
	// local address of the route to the seeds.
	Advertise string
	// HTTP configures the TCP listener for the API and the web page. The zero value disables it.
	HTTP api.TCP
	// Socket is the path of the API's Unix socket. An empty path disables it.
	Socket string
	// DataDir stores what the node needs after a restart. No other node may use the same directory. If it is empty,
	// nothing is persisted.
	DataDir string
	// Machine is a stable name for the machine, and matters only to a node without a DataDir, whose ID may change at each
	// start. For input that is local to the machine, such as files, the cluster stores the taps' positions under this name.
	// A later node with the same Machine therefore resumes from those positions. The default is ID.
	Machine string
	// Memory limits the bytes of records that the node holds. The default is 64 MiB.
	Memory int64
	// ShipCache limits the bytes of shipped files that the node caches. The default is 10 GiB.
	ShipCache int64
	// Voters is the target number of Raft voters, from 1 to 5. The default is 3.
	Voters int
	// Conn, if set, is used instead of a socket on Listen. The simulator sets it.
	Conn net.PacketConn
	// Hooks lets the simulator observe the node and plant bugs in it. Nothing else sets it.
	Hooks *Hooks
	// Log receives the node's log messages. If it is nil, they are discarded.
	Log *slog.Logger
	// LogBuffer is a buffer of the recent lines of Log, which weir logs reads. If it is nil, no lines are retained.
	LogBuffer *logbuffer.Buffer

	// Expect is the number of nodes that are needed to create a new cluster, like Consul's bootstrap_expect. The cluster is
	// created as soon as this many nodes with the same Expect have found each other through Join, provided that none of them
	// knows an existing cluster. Expect must be more than half of the nodes that start together, or two groups of them could
	// each create a cluster. An Ephemeral node ignores it. If it is 0, the node waits for an existing cluster, or for
	// "weir cluster init" to create one.
	Expect int

	// Ephemeral marks a node that may disappear permanently, such as a spot instance. Such a node never votes, and it stores
	// state or dead letters only if no other node can. The cluster removes it a minute after it has disappeared. Ephemeral
	// requires Join.
	Ephemeral bool

	// NoRelay keeps the node from forwarding packets between nodes that have no direct path. It may still use relays.
	NoRelay bool

	// DeadLetters enables dead letters. A record that a role of this node cannot handle is then stored in DataDir, or in the
	// data directory of another node. While no node has a data directory, the record waits. If DeadLetters is false, such a
	// record fails its pipeline.
	DeadLetters bool
	// MaxDead implements --max-dead, and is nil for no limit. Once more than that many lines have become dead letters
	// on this node, further records that fail stay unacked. The caller must stop the node when api.Pipeline.NewDeadLines exceeds the limit.
	MaxDead *uint64

	// Caller is set only by "weir run --join --data-dir". That command submits its pipeline to a cluster through a temporary
	// node of its own, the caller node. Caller is that node's data directory, and is set instead of DataDir because the node
	// keeps neither a Raft log nor an ID between runs.
	Caller callerdir.Dir
	// AnswersDir is the directory in which one run stores its response cache, so that expensive calls are not repeated.
	// Several nodes on one machine may share it. Only weir's own subcommands set it.
	AnswersDir string

	// SecretFile is the file that Secret was read from. When "weir cluster rotate" replaces the cluster's secret, the node
	// writes the new one to DataDir, and also to this file if it is writable.
	SecretFile string
	// FixedSecret makes the cluster reject "weir cluster rotate". Set it if the secret is managed by the process that starts
	// the nodes, as under "weir up".
	FixedSecret bool
	// Expected gives, by role name, how many of the nodes that start together with this one serve each role. It is unrelated
	// to Expect. Its only effect is that this node's taps wait for those nodes before they begin to read.
	//
	// That matters if a program gets its input over a keyed edge. A node that joined late would take over some keys, but the
	// state for those keys would stay in the programs on the other nodes. For roles without a keyed edge, the taps wait only
	// briefly.
	Expected map[string]int
	// Together is the size of the group of nodes that start together, including this one, or 0 if unknown. The leader waits
	// a limited time for the whole group to appear, so that it can add all of them to the roster in one step.
	Together int
	// MoreMayJoin, if set, reports whether the command that has started this node is still starting others. While it returns
	// true, a role that no node can start does not fail its pipeline. It has an effect only while this node is the leader.
	MoreMayJoin func() bool
	// Drained is a barrier for the shutdown of an entire cluster. The node calls it while shutting down, once it no longer
	// needs any other node. The returned channel must be closed only when every node in the cluster has reached that point.
	// Since no node will remain, this one then stops without finding another voter to replace it, and without announcing its
	// departure. If Drained is nil, the node assumes that the others keep running.
	Drained func() <-chan struct{}

	// Admitted, if set, is called once, as soon as the roster lists this incarnation of the node. It receives the cluster's
	// pipelines, except those that have failed. That is the first moment at which they are known to be current: until then,
	// the node may have only the copy of the replicated state that it saved before it restarted.
	Admitted func([]topology.Pipeline)

	// Broken is called, from any goroutine, when DataDir can no longer be written. It should exit the process immediately.
	// An orderly shutdown might never finish, because a system call on a hung disk never returns. If Broken is nil, Run
	// returns the error, unless it is stuck in such a call.
	Broken func(error)
}

// partitionOwner returns the name under which this node claims partitions that only its own taps can see, such as
// local files. Only a node with the same owner name may resume them. The name is the node's ID if a data directory
// preserves that ID across restarts. Otherwise it is Machine, if set, so that any node on the machine can resume.
func (c Config) partitionOwner(id topology.NodeID) string {
	if c.DataDir != "" || c.Machine == "" {
		return string(id)
	}
	return c.Machine
}

func (c Config) validate() error {
	for _, r := range c.Roles {
		kinds := 0
		for _, isSet := range []bool{r.Handler != nil, r.Tap != nil, r.Sink != nil} {
			if isSet {
				kinds++
			}
		}
		// A role with state is the exception, and takes one of two forms. It has both a Sink, which stores its input, and a Tap,
		// which emits its results. Or it has only Shard, the function that opens the role on a shard's key-value store.
		isStateful := r.Handler == nil && (kinds == 2 || kinds == 0 && r.Shard != nil)
		if kinds != 1 && !isStateful {
			return fmt.Errorf("role %s: expected exactly one of Handler, Tap and Sink, got %d", r.Name, kinds)
		}
		if r.Rate.PerSecond != 0 && r.Handler == nil {
			return fmt.Errorf("role %s: Rate requires Handler", r.Name)
		}
	}
	if err := c.HTTP.Check(); err != nil {
		return err
	}
	for _, seed := range c.Join {
		if err := validateSeed(seed); err != nil {
			return err
		}
	}
	for _, tag := range c.Tags {
		if err := topology.CheckName(tag); err != nil {
			return &usageError{fmt.Sprintf("--tag %s: %v", tag, err)}
		}
		if tag == topology.TagExec {
			return &usageError{fmt.Sprintf("--tag %s: write --allow-exec", tag)}
		}
		if tag == topology.TagEphemeral {
			return &usageError{fmt.Sprintf("--tag %s: write --ephemeral", tag)}
		}
	}
	if c.Zone != "" && topology.CheckName(strings.ReplaceAll(c.Zone, ".", "_")) != nil { // A zone may be a host name.
		return &usageError{fmt.Sprintf("--zone: %.80q is not a valid name: write at most 64 letters, digits, dots, _ and inner dashes", c.Zone)}
	}
	switch {
	case len(c.Tags) > topology.TagsMax:
		return &usageError{fmt.Sprintf("--tag: there are %d, at most %d are allowed", len(c.Tags), topology.TagsMax)}
	case c.Ephemeral && len(c.Join) == 0:
		return &usageError{"--ephemeral needs --join: such a node never votes, so it cannot create a cluster"}
	case c.Expect < 0 || c.Expect > maxExpectedNodes:
		return &usageError{fmt.Sprintf("--expect %d: choose 1 to %d", c.Expect, maxExpectedNodes)}
	case c.Expect > 1 && len(c.Join) == 0:
		return &usageError{fmt.Sprintf("--expect %d needs --join, which lists the other nodes", c.Expect)}
	case c.Secret == nil && len(c.Join) > 0:
		return errors.New("config: Join needs the Secret of the cluster")
	case c.Secret != nil && len(c.Secret) != secretBytes:
		return fmt.Errorf("config: Secret has %d bytes, want %d", len(c.Secret), secretBytes)
	case c.Memory != 0 && c.Memory < minMemoryBytes:
		return &usageError{fmt.Sprintf("memory of %d bytes: a node needs %d at least", c.Memory, minMemoryBytes)}
	case c.ShipCache < 0:
		return fmt.Errorf("config: ShipCache is %d, want 0 or more", c.ShipCache)
	case c.Voters < 0 || c.Voters > 5:
		return fmt.Errorf("config: Voters is %d, want 1 to 5", c.Voters)
	}
	return nil
}

// usageError reports an invalid flag value.
type usageError struct{ text string }

func (e *usageError) Error() string { return e.text }

// ExitCode returns the process exit code for a usage error.
func (e *usageError) ExitCode() int { return 2 }
