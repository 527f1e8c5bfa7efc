package load

import (
	"time"

	"weir/stream"
	"weir/topology"
)

// Role is one role of the workload.
type Role struct {
	Name     string
	Kind     topology.Kind // tap, sink, whole or go
	Nodes    int
	Capacity int             // 0 = the product's default
	Takes    time.Duration   // service time: of a handler for a record, of a sink for a write, of a whole role for its program
	Send     topology.Send   // "" = copy
	Tagged   int             // the role needs a tag that only its first so many nodes have; 0 = it needs none
	Deadline time.Duration   // of a handler; 0 = none
	Gather   topology.Gather // which records it waits for; "" = none
	Any      bool            // a merge takes also what there is where a branch gives nothing
	Optional bool            // the scenario takes it out of the graph for a time
	Expands  int             // its outputs have at least so many bytes
	Every    time.Duration   // a whole role runs its program over each such period; 0 = once, over all

	Partitions int           // of a tap, on each node; default: 1
	Shared     bool          // all nodes of the tap see the same partitions
	Live       bool          // the tap cannot read a record again
	Takeover   time.Duration // 0 = the product's default

	// Shares of the role's records: see check.Fate.
	Fails   float64
	Poisons float64
	Hangs   float64
	Kills   float64
	Pairs   float64
	Drops   float64

	Runs   int // so many records in a row fail, or pass, together; 0 = each by itself
	Varies int // one in so many records takes so many times as long; 0 = none does
}

// gather returns which records the product's role waits for.
func (r Role) gather() *stream.Gather {
	if r.Gather == "" {
		return nil
	}
	return &stream.Gather{Order: r.Gather == topology.GatherOrder, Any: r.Any}
}

// needs returns the tags that a node must have to work for the role.
func (r Role) needs() []string {
	if r.Tagged == 0 {
		return nil
	}
	return []string{"tagged"}
}

// wholeNodes returns how many nodes share the keys of a whole role; 0 for all others.
func (r Role) wholeNodes() int {
	if r.Kind != topology.KindWhole {
		return 0
	}
	return r.Nodes
}

// inputs returns how many partitions all nodes of the role read together.
func (r Role) inputs() int {
	switch n := max(r.Partitions, 1); {
	case r.Kind != topology.KindTap:
		return 0
	case r.Shared:
		return n
	default:
		return n * r.Nodes
	}
}
