package quiesce

import (
	"slices"
	"time"

	"weir/topology"
)

// HaltRequest tells a node to halt those of the listed roles that are slow, and to report back. A halted role finishes
// the calls to its program or endpoint that are in flight, but starts no new ones, so that a shutdown need not wait for
// its entire queue. The request comes from a node that is shutting down, which repeats it until that node exits.
type HaltRequest struct {
	Pipeline string   `json:"pipeline"`
	Roles    []string `json:"roles"` // If empty, the request only queries the status.
	// Ends is true if the entire run is ending, and not just the requesting node. There is then no other node that could
	// take over the queued records.
	Ends bool `json:"ends"`
	// Begun is true if some role has already halted. That role will not deliver its parts to a merge, so the merge must not
	// time out on them.
	Begun bool `json:"begun"`
	// Stores asks the sinks to store the records that they have buffered, because all other work has stopped.
	Stores bool `json:"stores"`
}

// HaltResponse is the response to a HaltRequest. It reports the progress of a pipeline's halt on one node.
//
// A halted role returns its queued records to their senders, so that other nodes can process them. It holds them
// instead if no other node could, for example because they are routed by key, or because the run is ending.
type HaltResponse struct {
	Holding   []string `json:"holding"`   // Halted roles that hold their queued records.
	Returning []string `json:"returning"` // Halted roles that return their queued records.
	Open      []string `json:"open"`      // Roles that have not halted, and still accept records.
	Reading   []string `json:"reading"`   // Sources (taps and stateful roles) that have unacked records.
	Calls     bool     `json:"calls"`     // Whether a halted role has calls in flight.
	Works     bool     `json:"works"`     // Whether any role is processing records.
	Buffers   bool     `json:"buffers"`   // Whether a sink has buffered records that it has not stored.
	Progress  uint64   `json:"progress"`  // A counter that changes whenever a record is handled or acked.

	Longest time.Duration `json:"longest"` // The longest call of a halted role so far.
}

// HaltResult is the conclusion from one round of HaltResponses.
type HaltResult struct {
	Begun, Calls bool // Whether any role has halted, and whether a halted role has calls in flight.
	Stores       bool // Whether sinks should store their buffered records, which is the only remaining work.
	// Held lists the halted roles that will let no further record through. Such a role either holds its queued records, or
	// returns them while no other node of the role accepts them. Held is empty until all other activity has stopped.
	Held    []string
	Reading []string      // Sources with unacked records, on all nodes.
	Longest time.Duration // The longest call of a halted role, on any node.
}

// HaltDetector decides when a halted pipeline has become idle. Its caller polls in rounds: in each round it sends a
// HaltRequest to every node, and passes their responses to Observe.
type HaltDetector struct {
	// Still is how long all nodes must be inactive before the pipeline counts as idle. One idle round is not enough, because
	// records and acks in transit between nodes appear in no response.
	Still time.Duration

	progress     uint64 // sum of all Progress counters in the last round
	lastActiveAt time.Time
}

// Observe evaluates one round of responses. complete means that every node responded. An incomplete round counts as
// activity.
func (d *HaltDetector) Observe(statuses map[topology.NodeID]HaltResponse, complete bool, now time.Time) HaltResult {
	var all HaltResponse
	for _, st := range statuses {
		all.Holding = append(all.Holding, st.Holding...)
		all.Returning = append(all.Returning, st.Returning...)
		all.Open = append(all.Open, st.Open...)
		all.Reading = append(all.Reading, st.Reading...)
		all.Calls = all.Calls || st.Calls
		all.Works = all.Works || st.Works
		all.Buffers = all.Buffers || st.Buffers
		all.Progress += st.Progress
		all.Longest = max(all.Longest, st.Longest)
	}
	if !complete || all.Works || all.Progress != d.progress || d.lastActiveAt.IsZero() {
		d.progress = all.Progress
		d.lastActiveAt = now
	}
	result := HaltResult{Begun: len(all.Holding)+len(all.Returning) > 0, Calls: all.Calls, Reading: all.Reading, Longest: all.Longest}
	if !result.Begun || now.Sub(d.lastActiveAt) < d.Still {
		return result
	}
	result.Stores = all.Buffers
	if !result.Stores {
		acceptsElsewhere := func(role string) bool { return slices.Contains(all.Open, role) }
		result.Held = append(all.Holding, slices.DeleteFunc(all.Returning, acceptsElsewhere)...)
	}
	return result
}

// HaltableRoles returns the roles of p that can halt without losing data. The records that a halted role leaves
// unprocessed must be sent again later, so all sources that feed the role must be able to resend. A source is a tap or
// a stateful role.
func HaltableRoles(p topology.Pipeline, canResend func(source topology.Role) bool) (roles []string) {
	index := p.Index()
	isSource := func(name string) bool {
		r, _ := p.Role(name)
		return r.Kind.IsSource()
	}
	var unhaltable []string // roles fed directly by a source that cannot resend
	for _, r := range p.Roles {
		if r.Kind.IsSource() && !canResend(r) {
			for _, e := range index.Out(r.Name) {
				unhaltable = append(unhaltable, e.To)
			}
		}
	}
	unhaltable = slices.DeleteFunc(unhaltable, isSource)
	// Find all roles downstream of those, stopping at the next source.
	downstream := index.Downstream(isSource, unhaltable...)
	for _, r := range p.Roles {
		if !r.Kind.IsSource() && !downstream[r.Name] && !slices.Contains(unhaltable, r.Name) {
			roles = append(roles, r.Name)
		}
	}
	return roles
}

// BlockedRoles returns the roles in held (see HaltResult.Held), and the roles upstream of them, up to the nearest
// sources. The records of all these roles may be waiting at a role in held.
func BlockedRoles(p topology.Pipeline, held []string) map[string]bool {
	blocked := p.Index().Upstream(func(name string) bool {
		r, _ := p.Role(name)
		return r.Kind.IsSource()
	}, held...)
	for _, role := range held {
		blocked[role] = true
	}
	return blocked
}
