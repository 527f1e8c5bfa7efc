package api

import (
	"strings"

	"weir/topology"
)

// Place names a pipeline, or a role of one.
type Place struct {
	Pipeline string `query:"pipeline" doc:"only this pipeline"`
	Role     string `query:"role" doc:"only this role"`
}

// Name is PIPELINE/ROLE, PIPELINE or ROLE.
func (p Place) Name() string { return strings.Trim(p.Pipeline+"/"+p.Role, "/") }

// Revision is a pipeline as a file has it.
type Revision struct {
	Pipeline topology.Pipeline `json:"pipeline"`
	// Programs says what the file's roles run, a hash by role.
	Programs map[string]string `json:"programs,omitempty"`
	// Version is that of the Plan: apply is refused when the pipeline has changed since.
	Version uint64 `json:"version"`
}

// Plan is what a Revision changes.
type Plan struct {
	Pipeline string   `json:"pipeline"`
	Version  uint64   `json:"version"`           // that the cluster has; 0: none
	Next     uint64   `json:"next"`              // that it has afterwards; the same: nothing changes
	Changes  []string `json:"changes"`           // what comes, goes or turns, as "+ edge a -> b"
	Lacks    []string `json:"lacks"`             // what nodes do not have that it needs
	Refused  string   `json:"refused,omitempty"` // why it cannot be applied, and what can

	// Unsafe says that it is Refused because records or state would not survive the edit.
	Unsafe bool `json:"unsafe,omitempty"`
	// NeedsFromStart says that it is Refused because the result would be wrong if the pipeline continued.
	NeedsFromStart bool `json:"needs_from_start,omitempty"`
	// Notes say which changes hold only for new input.
	Notes []string `json:"notes,omitempty"`
}

// Remove names the pipeline that shall end.
type Remove struct {
	Name string `path:"pipeline"`
	// Abandon gives up the records in flight, so that the pipeline is gone at once.
	Abandon bool `query:"abandon" doc:"do not wait for the records in flight"`
}

// Removed says what is forgotten of a pipeline that ends, and what stays.
type Removed struct {
	Name       string   `json:"name"`
	Partitions int      `json:"partitions"`     // of its taps, whose places are forgotten
	Files      int      `json:"files"`          // that its sinks have begun; they stay as they are
	Letters    int      `json:"letters"`        // dead letters, which stay
	Lose       []string `json:"lose,omitempty"` // whole roles whose program has yet to run over all lines; it does not any more
	Jobs       int      `json:"jobs,omitempty"` // that are scheduled or wait for a worker; they are dropped
}

// Drain names the node that shall leave.
type Drain struct {
	Node  string `path:"node" doc:"- is the node that is asked"`
	Force bool   `query:"force" doc:"also where no majority of the voters is there to replace the node"`
}

// Drained is a node that begins to leave, and what that means.
type Drained struct {
	Node  string   `json:"node"`
	Self  bool     `json:"self,omitempty"` // it is the one that was asked
	Notes []string `json:"notes,omitempty"`
}

// Ending says that a node has not exited yet.
type Ending struct {
	Failure string `json:"failure,omitempty" doc:"what has gone wrong in its drain"`
}
