package api

import "weir/internal/dead"

// Pick is a filter that selects dead letters, the records that failed permanently and were stored for inspection or
// replay.
type Pick struct {
	// IDs, if not empty, selects individual dead letters by prefixes of their IDs. Each prefix must match exactly one of the
	// dead letters that Name selects.
	IDs []string
	// Name selects the dead letters of one pipeline or role, as "PIPELINE" or "PIPELINE/ROLE". If it is empty, it selects all.
	Name  string
	Limit int    // maximum number of results when listing
	After string // when listing, the Letters.Next of the previous page
	// OverwritesRows lets a replay overwrite the rows of an upsert table that may be newer.
	OverwritesRows bool
}

// Letters is a list of dead letters, newest first.
type Letters struct {
	Letters []dead.Letter `json:"letters"`
	More    int           `json:"more"`             // how many more there are beyond the limit
	Silent  []string      `json:"silent,omitempty"` // nodes that did not respond, whose dead letters are not listed
	Next    string        `json:"next,omitempty" doc:"if there are more: the parameter after for the next page"`
}

// Letter is a single dead letter together with the body of its record.
type Letter struct {
	dead.Letter
	Body []byte `json:"body"`
}

// Dropped is the response to deleting dead letters.
type Dropped struct {
	Letters int      `json:"letters"`          // how many were deleted
	Busy    int      `json:"busy,omitempty"`   // how many were retained because they are being replayed
	Silent  []string `json:"silent,omitempty"` // nodes that did not respond
}

// Replayed is a progress update for a replay, which sends dead letters through their pipeline again. The last update in
// the response stream has the final counts.
//
// A dead letter is deleted once its record is acked. A record is also acked when it fails again, because it is then
// stored as a new dead letter.
type Replayed struct {
	Letters int      `json:"letters"`           // how many dead letters have been replayed and deleted so far
	Again   int      `json:"again"`             // how many new dead letters the replayed records have produced
	Of      int      `json:"of"`                // how many dead letters the replay covers in total
	Notes   []string `json:"notes,omitempty"`   // why some were not replayed
	Silent  []string `json:"silent,omitempty"`  // nodes that did not respond
	Partial bool     `json:"partial,omitempty"` // a node stopped or failed during the replay; Notes names it
	// Skipped counts the lines that upsert sinks have not written, since later lines had written their keys.
	Skipped int `json:"skipped,omitempty"`
	// MissingParts means that some records of a merge were not replayed, because no node provided their other parts.
	MissingParts bool `json:"missing_parts,omitempty"`
}
