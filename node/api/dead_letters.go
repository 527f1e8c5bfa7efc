package api

import "weir/node/dead"

// Pick is a filter for dead letters, which are records that failed permanently and were stored for inspection or
// replay. Name restricts it to a "PIPELINE" or "PIPELINE/ROLE", and "" means all. If IDs is not empty, each element is
// an ID prefix that must match exactly one dead letter within Name, and only those are selected.
type Pick struct {
	IDs   []string
	Name  string
	Limit int // maximum number of results when listing
}

// Letters is a list of dead letters, newest first.
type Letters struct {
	Letters []dead.Letter `json:"letters"`
	More    int           `json:"more"`             // how many more there are beyond the limit
	Silent  []string      `json:"silent,omitempty"` // nodes that did not respond, whose dead letters are not listed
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
type Replayed struct {
	Letters int      `json:"letters"`           // dead letters that were acked end to end, and deleted
	Again   int      `json:"again"`             // how many of those failed again and became new dead letters
	Of      int      `json:"of"`                // total number of dead letters to replay
	Notes   []string `json:"notes,omitempty"`   // why some were not replayed
	Silent  []string `json:"silent,omitempty"`  // nodes that did not respond
	Partial bool     `json:"partial,omitempty"` // a node stopped or failed during the replay; Notes names it
}
