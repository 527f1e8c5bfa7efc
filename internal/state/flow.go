package state

import "time"

// Flow is a snapshot of how far the records of a pipeline have traveled. A window uses it to distinguish an idle
// partition from one whose records are delayed on their way. The snapshot has no data from nodes that did not respond
// or that run release 0.4.0.
type Flow struct {
	// Asked is when the nodes were queried. The data is at least that recent. It is zero before the first response.
	Asked   time.Time `json:"-"`
	Heads   []Head    // one for each source that has unacked records
	Cursors []Cursor
}

// Head is the progress of a source (one partition of a tap): how far it has been read and acked.
type Head struct {
	Role        string
	Source, Gen uint64 // the source's ID, and the generation within which its records are numbered
	Acked       uint64 // all records with a lower sequence number are acked
	Next        uint64 // all records with a lower sequence number have been read
	Blocked     bool   // the source is under backpressure, so it may have more to read
}

// Cursor is the progress of a stateful role: it has received every record of a source with a sequence number below
// Next, except those that were dropped on the way.
type Cursor struct {
	Role              string
	Source, Gen, Next uint64
}
