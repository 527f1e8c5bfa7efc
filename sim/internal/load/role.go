package load

import (
	"time"

	"weir/stream/datapath"
	"weir/topology"
)

// Role configures one role of a simulated pipeline: its kind, its nodes, its speed, and how often its records fail.
type Role struct {
	Name string
	// Kind is KindTap, KindSink, KindWhole for a whole-input role, or KindGo for a role whose handler is a Go function.
	Kind  topology.Kind
	Nodes int
	// Capacity is the number of records that a node handles concurrently. 0 selects weir's default.
	Capacity int
	// Takes is how long the role's work takes: per record for a handler, per write for a sink, and per run of the program
	// for a whole-input role.
	Takes time.Duration
	// Send says how outputs are distributed over the outgoing edges. "" copies them to all.
	Send topology.Send
	// Tagged tests node tags, the labels by which a role can be restricted to some nodes. If it is positive, the role
	// requires a tag, and only its first Tagged nodes have that tag.
	Tagged int
	// Deadline limits each call of the handler. 0 means no limit.
	Deadline time.Duration
	// Assembly makes the role an assembling role, that is, a merge or an ordered role. "" means neither.
	Assembly topology.Assembly
	// Any makes a merge accept any of its parts instead of requiring all: it proceeds even if a branch delivers nothing.
	Any bool
	// Optional marks a role that the scenario removes from the graph for a while.
	Optional bool
	// Expands is the size, in bytes, to which the role expands smaller outputs by padding them.
	Expands int
	// Every makes a whole-input role run its program once for each period of this length. With 0 it runs once, over
	// all input.
	Every time.Duration

	Partitions int           // the number of partitions of a tap on each node; the default is 1
	Shared     bool          // all nodes of the tap see the same partitions, as with Kafka, and divide them among themselves
	Live       bool          // the tap reads a live stream, and so cannot read a record again
	Takeover   time.Duration // how long until another node takes over a failed node's shared partition; 0 = default

	// Each of the next six fields is a fraction of the role's records, from 0 to 1. Those records behave as follows.
	Fails   float64
	Poisons float64 // fail on every attempt
	Hangs   float64 // block until they are canceled
	Kills   float64 // crash the node
	Pairs   float64 // yield two outputs
	Drops   float64 // yield no output

	Runs   int // Failures come in runs of this many consecutive records. With 0, records fail independently.
	Varies int // The service time varies: one in Varies records takes Varies times as long. 0 disables this.

	// Procs, if not 0, makes records wait in the handler for one of that many processes, as those of a function do. Each
	// process takes up to Batch records at a time, or one if Batch is 0.
	Procs, Batch int
}

// assemblyConfig returns the stream configuration for a merge or an ordered role, and nil for other roles.
func (r Role) assemblyConfig() *datapath.Assembly {
	if r.Assembly == "" {
		return nil
	}
	return &datapath.Assembly{Order: r.Assembly == topology.AssemblyOrder, Any: r.Any}
}

// requiredTags returns the tags that a node must have to work for the role.
func (r Role) requiredTags() []string {
	if r.Tagged == 0 {
		return nil
	}
	return []string{"tagged"}
}

// wholeInputNodes returns the number of nodes among which a whole-input role divides its keys, and 0 for other roles.
func (r Role) wholeInputNodes() int {
	if r.Kind != topology.KindWhole {
		return 0
	}
	return r.Nodes
}

// partitionCount returns the number of partitions that all nodes of a tap read together, and 0 for other roles.
func (r Role) partitionCount() int {
	switch n := max(r.Partitions, 1); {
	case r.Kind != topology.KindTap:
		return 0
	case r.Shared:
		return n
	default:
		return n * r.Nodes
	}
}
