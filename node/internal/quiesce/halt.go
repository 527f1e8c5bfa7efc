package quiesce

import (
	"slices"
	"time"

	"weir/topology"
)

// Halt asks a node to halt the slow ones among some roles of a pipeline, and how far it is. It is repeated until the asker ends.
type Halt struct {
	Pipeline string   `json:"pipeline"`
	Roles    []string `json:"roles"`  // Without any, it only asks.
	Ends     bool     `json:"ends"`   // The whole run ends, so no other node could take the records.
	Begun    bool     `json:"begun"`  // Some role has halted, so merges must not give up on their parts.
	Stores   bool     `json:"stores"` // Nothing else works any more, so sinks must store their buffers.
}

// Halted is how far a node is with the halt of a pipeline.
type Halted struct {
	Holding   []string `json:"holding"`   // These roles have halted, and keep their records.
	Returning []string `json:"returning"` // These have halted, and give their records to other nodes.
	Open      []string `json:"open"`      // These go on.
	Reading   []string `json:"reading"`   // These are taps or roles with state whose records are not all acked.
	Calls     bool     `json:"calls"`     // A role that has halted has calls in flight.
	Works     bool     `json:"works"`     // Any role works.
	Buffers   bool     `json:"buffers"`   // A sink has records that it has not stored.
	Progress  uint64   `json:"progress"`  // It changes with each record that is handled or acked.

	Longest time.Duration `json:"longest"` // No call of a role that has halted has taken longer so far.
}

// HaltResult is what a round of answers says of a halt.
type HaltResult struct {
	Begun, Calls bool
	Stores       bool     // All that can still happen is that sinks store their buffers.
	Held         []string // No record will pass these roles, and nothing else moves. It is empty until then.
	Reading      []string
	Longest      time.Duration
}

// HaltDetector follows rounds of answers to a Halt.
type HaltDetector struct {
	// Still is how long nothing may have moved. Records and acks on their way between nodes show in no answer.
	Still time.Duration

	progress uint64
	moved    time.Time
}

// Observe judges the answers of a round. complete says that no node was silent.
func (j *HaltDetector) Observe(answers map[topology.NodeID]Halted, complete bool, now time.Time) HaltResult {
	var all Halted
	for _, a := range answers {
		all.Holding = append(all.Holding, a.Holding...)
		all.Returning = append(all.Returning, a.Returning...)
		all.Open = append(all.Open, a.Open...)
		all.Reading = append(all.Reading, a.Reading...)
		all.Calls = all.Calls || a.Calls
		all.Works = all.Works || a.Works
		all.Buffers = all.Buffers || a.Buffers
		all.Progress += a.Progress
		all.Longest = max(all.Longest, a.Longest)
	}
	if !complete || all.Works || all.Progress != j.progress || j.moved.IsZero() {
		j.progress = all.Progress
		j.moved = now
	}
	v := HaltResult{Begun: len(all.Holding)+len(all.Returning) > 0, Calls: all.Calls, Reading: all.Reading, Longest: all.Longest}
	if !v.Begun || now.Sub(j.moved) < j.Still {
		return v
	}
	v.Stores = all.Buffers
	if !v.Stores {
		takenElsewhere := func(role string) bool { return slices.Contains(all.Open, role) }
		v.Held = append(all.Holding, slices.DeleteFunc(all.Returning, takenElsewhere)...)
	}
	return v
}

// HaltableRoles returns the roles of a pipeline that may halt: all their records come from sources that can send them again.
func HaltableRoles(p topology.Pipeline, resends func(source topology.Role) bool) (roles []string) {
	x := p.Index()
	reads := func(name string) bool {
		r, _ := p.Role(name)
		return r.Kind.Reads()
	}
	var once []string
	for _, r := range p.Roles {
		if r.Kind.Reads() && !resends(r) {
			for _, e := range x.Out(r.Name) {
				once = append(once, e.To)
			}
		}
	}
	once = slices.DeleteFunc(once, reads)
	below := x.Downstream(reads, once...)
	for _, r := range p.Roles {
		if !r.Kind.Reads() && !below[r.Name] && !slices.Contains(once, r.Name) {
			roles = append(roles, r.Name)
		}
	}
	return roles
}

// BlockedRoles returns the roles whose records may wait at one of the held roles, and these.
func BlockedRoles(p topology.Pipeline, held []string) map[string]bool {
	blocked := p.Index().Upstream(func(name string) bool {
		r, _ := p.Role(name)
		return r.Kind.Reads()
	}, held...)
	for _, role := range held {
		blocked[role] = true
	}
	return blocked
}
