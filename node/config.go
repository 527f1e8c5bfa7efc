package node

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"time"

	"weir/internal/callerdir"
	"weir/node/admin"
	"weir/node/api"
	"weir/node/runner"
	"weir/topology"
)

const (
	// defaultPort is the default UDP port.
	defaultPort = ":7411"
	// secretBytes is the length of a cluster's secret.
	secretBytes = 32
	// memoryMin is the least memory of a node: a batch for each of a few links.
	memoryMin = 1 << 20
)

// Role is what a node does in a pipeline.
type Role = runner.Role

// Config says what a node is. The zero value is a cluster of one node on :7411 that keeps nothing on disk and has no role.
type Config struct {
	ID        topology.NodeID // "" = made from the first role and a random part
	Roles     []Role
	Tags      []string            // what the node has that a role may need, at most 16
	Zone      string              // what may fail as a whole, such as a rack; voters are spread over zones; "" = none
	AllowExec bool                // runs any command that a node of the cluster puts into a pipeline
	Pipelines []topology.Pipeline // created if the cluster has none of that name
	Join      []string            // host:port of nodes of the cluster; none: make a cluster of one
	JoinWait  time.Duration       // Run ends with a JoinError after this time without a cluster; 0 = it waits for ever
	Secret    []byte              // 32 bytes; nil: made at random, only for a cluster of one
	Listen    string              // host:port of the UDP port; "" = :7411
	Advertise string              // host or host:port that others are told; "" = the address bound, or the one that the way to Join starts at
	HTTP      api.TCP             // the API and the page over TCP; zero = none
	Socket    string              // path of the API's Unix socket; "" = none
	DataDir   string              // keeps what a restart needs; no other node may use it; "" = nothing is kept
	Machine   string              // without DataDir: a later node with the same Machine goes on where the taps of this one were; "" = ID
	Memory    int64               // bytes of records held; 0 = 64 MiB
	ShipCache int64               // bytes of shipped files that the node caches; 0 = 10 GiB
	Voters    int                 // target number of raft voters, 1 to 5; 0 = 3
	Conn      net.PacketConn      // instead of Listen: the simulator's
	Hooks     *Hooks              // the simulator's; nil = none
	Log       *slog.Logger        // nil = discard
	Logbook   *admin.Logbook      // keeps the lines of Log for weir logs; nil = none are kept

	// Expect makes a cluster as soon as so many nodes with the same Expect find each other through Join, and none knows a cluster. It must
	// be more than half of the nodes that start together. An Ephemeral node ignores it. 0 = the node waits for a cluster, or for Init
	Expect int

	// Ephemeral says that the node may vanish for good. It never votes, and holds no state or dead letters that another node could hold.
	// The cluster forgets it a minute after it has gone. It needs Join.
	Ephemeral bool

	// DeadLetters keeps records that a role of this node cannot handle: in DataDir, or in that of another node. A record waits
	// while no node has one. false: such a record fails its pipeline.
	DeadLetters bool

	// Caller is set by weir run --join --data-dir, in the place of DataDir. Other programs leave it out.
	Caller callerdir.Dir
	// AnswersDir is for weir's own verbs: it keeps the answers of one run's slow roles. Several nodes of a machine may share it.
	AnswersDir string

	// SecretFile is the file that Secret was read from. A rotation writes the new secret to it if it is writable, and to DataDir.
	SecretFile string
	// FixedSecret makes the cluster refuse a rotation: whoever starts this node and its peers keeps the secret.
	FixedSecret bool
	// Expected has, by role, how many nodes start together with this one. Taps wait for those that share the keys of a program, since
	// a key that moves leaves the program's state behind. They wait briefly for the nodes of other programs too.
	Expected map[string]int
	// Together is how many nodes start together, with this one. They are admitted as soon as all are there. 0 = unknown
	Together int
	// Drained is called when this node leaves and needs no other any more. Its channel must be closed only when that holds for the whole
	// cluster. The node then ends without passing its vote on or announcing its leave. nil = the others always go on
	Drained func() <-chan struct{}

	// Admitted is called once, as soon as the log has this start of the node, with the pipelines that have not failed. Until then the
	// node knows only what it had saved. It may be nil.
	Admitted func([]topology.Pipeline)

	// Broken is told, from any goroutine, that DataDir can no longer be written. It should end the process at once, since a
	// call to a disk that hangs never returns. nil: Run ends with the error, if it can.
	Broken func(error)
}

// owner names who may go on with partitions that only the taps of this node see: the node, whose name a data dir keeps, or
// any node of its machine.
func (c Config) owner(id topology.NodeID) string {
	if c.DataDir != "" || c.Machine == "" {
		return string(id)
	}
	return c.Machine
}

func (c Config) validate() error {
	for _, r := range c.Roles {
		kinds := 0
		for _, is := range []bool{r.Handler != nil, r.Tap != nil, r.Sink != nil} {
			if is {
				kinds++
			}
		}
		whole := r.Handler == nil && (kinds == 2 || kinds == 0 && r.Shard != nil)
		if kinds != 1 && !whole {
			return fmt.Errorf("role %s: want exactly one of Handler, Tap and Sink, got %d", r.Name, kinds)
		}
		if r.Rate.PerSecond != 0 && r.Handler == nil {
			return fmt.Errorf("role %s: Rate goes with Handler", r.Name)
		}
	}
	if err := c.HTTP.Check(); err != nil {
		return err
	}
	for _, seed := range c.Join {
		if err := checkSeed(seed); err != nil {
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
	if c.Zone != "" && topology.CheckName(strings.ReplaceAll(c.Zone, ".", "_")) != nil { // It may be the name of a host.
		return &usageError{fmt.Sprintf("--zone: %.80q is no name: write at most 64 letters, digits, dots, _ and inner dashes", c.Zone)}
	}
	switch {
	case len(c.Tags) > topology.TagsMax:
		return &usageError{fmt.Sprintf("--tag: there are %d, at most %d are allowed", len(c.Tags), topology.TagsMax)}
	case c.Ephemeral && len(c.Join) == 0:
		return &usageError{"--ephemeral needs --join: such a node never votes, so it cannot make a cluster"}
	case c.Expect < 0 || c.Expect > expectMax:
		return &usageError{fmt.Sprintf("--expect %d: choose 1 to %d", c.Expect, expectMax)}
	case c.Expect > 1 && len(c.Join) == 0:
		return &usageError{fmt.Sprintf("--expect %d needs --join, which says where the other nodes are", c.Expect)}
	case c.Secret == nil && len(c.Join) > 0:
		return errors.New("config: Join needs the Secret of the cluster")
	case c.Secret != nil && len(c.Secret) != secretBytes:
		return fmt.Errorf("config: Secret has %d bytes, want %d", len(c.Secret), secretBytes)
	case c.Memory != 0 && c.Memory < memoryMin:
		return &usageError{fmt.Sprintf("memory of %d bytes: a node needs %d at least", c.Memory, memoryMin)}
	case c.ShipCache < 0:
		return fmt.Errorf("config: ShipCache is %d, want 0 or more", c.ShipCache)
	case c.Voters < 0 || c.Voters > 5:
		return fmt.Errorf("config: Voters is %d, want 1 to 5", c.Voters)
	}
	return nil
}

// usageError says that a flag has a wrong value.
type usageError struct{ text string }

func (e *usageError) Error() string { return e.text }

// ExitCode is the exit code for a wrong flag.
func (e *usageError) ExitCode() int { return 2 }
