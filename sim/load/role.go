package load

import (
	"time"

	"weir/stream"
	"weir/topology"
)

// Role configures one role of a simulated pipeline: its kind, its nodes, its speed, and how often its records fail.
type Role struct {
	Name string
	// Kind is tap, sink, whole (a whole-input role) or go (a handler).
	Kind  topology.Kind
	Nodes int
	// Capacity is the number of records that a node handles concurrently. 0 selects weir's default.
	Capacity int
	// Takes is the service time: per record for a handler, per write for a sink, and per run of the program for a
	// whole-input role.
	Takes time.Duration
	// Send says how outputs are distributed over the outgoing edges. "" copies them to all.
	Send topology.Send
	// Tagged, if not 0, makes the role need a tag that only its first Tagged nodes have.
	Tagged int
	// Deadline limits each call of the handler. 0 means no limit.
	Deadline time.Duration
	// Gather makes the role an assembling role, that is, a merge or an ordered role. "" means neither.
	Gather topology.Gather
	// Any lets a merge proceed with the parts that it has when a branch delivers nothing.
	Any bool
	// Optional marks a role that the scenario removes from the graph for a while.
	Optional bool
	// Expands is the minimum size of the role's outputs, in bytes.
	Expands int
	// Every makes a whole-input role run its program once for each period of this length. With 0 it runs once, over
	// all input.
	Every time.Duration

	Partitions int           // the number of partitions of a tap on each node; the default is 1
	Shared     bool          // all nodes of the tap see the same partitions
	Live       bool          // the tap cannot read a record again
	Takeover   time.Duration // how long a shared partition waits for its failed node; 0 selects weir's default

	// The following are the fractions of the role's records that have each planned behavior; see check.Fate.
	Fails   float64 // fail a few times, and then succeed
	Poisons float64 // fail on every attempt
	Hangs   float64 // block until they are canceled
	Kills   float64 // crash the node
	Pairs   float64 // yield two outputs
	Drops   float64 // yield no output

	Runs   int // failures come in runs of this many consecutive records; 0 makes them independent
	Varies int // one in Varies records takes Varies times as long; 0 disables this
}

// assembleConfig returns the stream configuration for a merge or an ordered role, and nil for other roles.
func (r Role) assembleConfig() *stream.Gather {
	if r.Gather == "" {
		return nil
	}
	return &stream.Gather{Order: r.Gather == topology.GatherOrder, Any: r.Any}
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
