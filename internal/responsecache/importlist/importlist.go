// Package importlist defines how a node tells the data directory of a run which modules a function has imported.
// internal/state/cachestore/DESIGN.md explains what the directory does with them.
package importlist

import (
	"context"

	"weir/internal/responsecache/readlist"
)

// A Module is one of the user's own source files, as a process has loaded it.
type Module struct {
	// Path is relative to the directory of the pipeline file. It is absolute if a shipped role has imported a file that was
	// not shipped with it.
	Path   string `json:"path"`
	Digest string `json:"digest"` // see readlist.DigestOf
}

// A Report lists modules that the processes of a role have loaded on one node. It may safely be repeated.
type Report struct {
	Modules []Module `json:"modules,omitempty"` // in the order of loading; an edit may make a path occur twice
	// IsLoaded means that the load which a Reply has requested is complete, and that its modules are all reported.
	IsLoaded bool `json:"is_loaded,omitempty"`
	// LoadError says why the load has failed, if a Reply had IsLoadCheck. Only one report of a node has it.
	LoadError string `json:"load_error,omitempty"`
	// Fingerprint is that of the role on the node. It is zero until the node needs a stored response.
	Fingerprint [16]byte `json:"fingerprint,omitzero"`
	// Namespace is where the node stores responses since an edit during the run. It is zero if there was none.
	Namespace [16]byte `json:"namespace,omitzero"`
	// Reads, if not nil, is all that the report has. Any role with a program sends those.
	Reads *readlist.Report `json:"reads,omitempty"`
}

// A Reply confirms that a Report is on disk.
type Reply struct {
	// Conflict names a file by which the node's code differs from the code that has produced the stored responses. The node
	// must then neither use nor add to those.
	Conflict string `json:"conflict,omitempty"`
	// NeedsLoad means that the directory has results whose modules are unknown.
	NeedsLoad bool `json:"needs_load,omitempty"`
	// IsLoadCheck means that the only purpose of the run is to find out whether the function loads.
	IsLoadCheck bool `json:"is_load_check,omitempty"`
}

// A Reporter sends the reports of one role. It blocks while the directory is unreachable or its disk is full.
type Reporter func(context.Context, Report) (Reply, error)
