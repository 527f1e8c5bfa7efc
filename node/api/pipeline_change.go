package api

import (
	"strings"

	"weir/internal/failure/reasoncode"
	"weir/topology"
)

// Place is a filter for requests. It holds the query parameters that select a pipeline, or one role of a pipeline.
type Place struct {
	Pipeline string `query:"pipeline" doc:"only this pipeline"`
	Role     string `query:"role" doc:"only this role"`
}

// Name returns "PIPELINE/ROLE", "PIPELINE" or "ROLE", depending on which fields are set.
func (p Place) Name() string { return strings.Trim(p.Pipeline+"/"+p.Role, "/") }

// Revision is the proposed definition of a pipeline, as read from its file. It is the request body of `weir apply`, and
// of `weir plan`, the dry run that reports what apply would change in the cluster and responds with a Plan.
type Revision struct {
	Pipeline topology.Pipeline `json:"pipeline"`
	// Programs maps each role to a hash of the program that the pipeline file specifies for it, for comparison with the
	// programs that the nodes have.
	Programs map[string]string `json:"programs,omitempty"`
	// Version is the pipeline's version number in the cluster, as an earlier Plan reported it. The apply fails if the
	// pipeline has changed since then.
	Version uint64 `json:"version"`
	// KeepResults lists the roles of a scheduled pipeline whose earlier results may stay although they are edited. If such a role
	// computes totals, each later run adds its own.
	KeepResults []string `json:"keep_results,omitempty"`
}

// Plan previews the effect of applying a Revision. It is unrelated to the plan that weir derives for each role from a
// pipeline file.
type Plan struct {
	Pipeline string   `json:"pipeline"`
	Version  uint64   `json:"version"`           // current version in the cluster; 0 if the pipeline is new
	Next     uint64   `json:"next"`              // version after the apply; equal to Version if nothing changes
	Changes  []string `json:"changes"`           // additions, removals and changes, such as "+ edge a -> b"
	Lacks    []string `json:"lacks"`             // problems that would keep nodes from running it, such as a missing tag
	Refused  string   `json:"refused,omitempty"` // why the revision is rejected, and what to do instead

	// Unsafe reports that the revision is rejected because records or state would not survive the edit.
	Unsafe bool `json:"unsafe,omitempty"`
	// LackCodes classifies those messages of Lacks that say why a shipped role does not run.
	LackCodes map[string]reasoncode.Code `json:"lack_codes,omitempty"`
	// NeedsFromStart reports that the revision is rejected because the result would be wrong if the pipeline continued
	// from its current progress.
	NeedsFromStart bool `json:"needs_from_start,omitempty"`
	// Notes tell the user about the changes that apply only to new input, and not to what has already been processed.
	Notes []string `json:"notes,omitempty"`
}

// Loaded confirms that each shipped role which a Revision changes has loaded on a node, if any node can run it.
type Loaded struct {
	Pipeline string `json:"pipeline"`
}

// Remove is the request to remove a pipeline.
type Remove struct {
	Name string `path:"pipeline"`
	// Abandon discards the records in flight, so that the pipeline is removed immediately.
	Abandon bool `query:"abandon" doc:"do not wait for the records in flight"`
}

// Removed is the response to Remove. It describes what is deleted with the pipeline, and what remains.
type Removed struct {
	Name       string `json:"name"`
	Partitions int    `json:"partitions"` // tap partitions whose read positions are deleted
	Files      int    `json:"files"`      // files that the sinks have opened, which are left as they are
	Letters    int    `json:"letters"`    // number of dead letters, which are retained
	// Lose lists the roles that lose data by the removal. These are the whole-input roles that have collected input and have
	// not finished processing it.
	Lose []string `json:"lose,omitempty"`
	Jobs int      `json:"jobs,omitempty"` // scheduled and queued jobs, which are dropped
}
