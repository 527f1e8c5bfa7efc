package api

import (
	"strings"

	"weir/topology"
)

// Place holds the query parameters that select a pipeline, or one role of a pipeline.
type Place struct {
	Pipeline string `query:"pipeline" doc:"only this pipeline"`
	Role     string `query:"role" doc:"only this role"`
}

// Name returns "PIPELINE/ROLE", "PIPELINE" or "ROLE", depending on which fields are set.
func (p Place) Name() string { return strings.Trim(p.Pipeline+"/"+p.Role, "/") }

// Revision is a pipeline as its file defines it. It is the request body of `weir apply`, and of `weir plan`, the dry run
// that reports what apply would change in the cluster.
type Revision struct {
	Pipeline topology.Pipeline `json:"pipeline"`
	// Programs maps each role to a hash of the program that the file wants it to run.
	Programs map[string]string `json:"programs,omitempty"`
	// Version is the Version from an earlier Plan. Apply fails if the pipeline has changed since then.
	Version uint64 `json:"version"`
}

// Plan describes the effect of applying a Revision.
type Plan struct {
	Pipeline string   `json:"pipeline"`
	Version  uint64   `json:"version"`           // current version in the cluster; 0 if the pipeline is new
	Next     uint64   `json:"next"`              // version after the apply; equal to Version if nothing changes
	Changes  []string `json:"changes"`           // additions, removals and changes, such as "+ edge a -> b"
	Lacks    []string `json:"lacks"`             // what the nodes are missing to run the revision
	Refused  string   `json:"refused,omitempty"` // why the revision is rejected, and what to do instead

	// Unsafe reports that the revision is rejected because records or state would not survive the edit.
	Unsafe bool `json:"unsafe,omitempty"`
	// NeedsFromStart reports that the revision is rejected because the result would be wrong if the pipeline continued
	// from its current progress.
	NeedsFromStart bool `json:"needs_from_start,omitempty"`
	// Notes describe the changes that only affect new input.
	Notes []string `json:"notes,omitempty"`
}

// Remove is the request to remove a pipeline.
type Remove struct {
	Name string `path:"pipeline"`
	// Abandon discards the records in flight, so that the pipeline is removed immediately.
	Abandon bool `query:"abandon" doc:"do not wait for the records in flight"`
}

// Removed is the response to Remove. It describes what is deleted with the pipeline, and what remains.
type Removed struct {
	Name       string   `json:"name"`
	Partitions int      `json:"partitions"`     // tap partitions whose read positions are deleted
	Files      int      `json:"files"`          // files that the sinks have opened, which are left as they are
	Letters    int      `json:"letters"`        // number of dead letters, which are retained
	Lose       []string `json:"lose,omitempty"` // roles whose input is lost: whole-input roles that have not processed all of it
	Jobs       int      `json:"jobs,omitempty"` // scheduled and queued jobs, which are dropped
}
