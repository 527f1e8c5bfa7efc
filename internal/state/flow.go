package state

import "time"

// Flow says how far the records of a pipeline have come. It lacks what nodes know that do not answer, or that run release 0.4.0.
type Flow struct {
	Asked   time.Time `json:"-"` // It describes no earlier moment. Zero: there is no answer yet.
	Heads   []Head    // of the sources that have records without an ack
	Cursors []Cursor
}

// Head is how far a source has read.
type Head struct {
	Role        string
	Source, Gen uint64
	Acked       uint64 // All records below this number are acked.
	Next        uint64 // All records below this number are read.
	Blocked     bool   // It waits for the roles downstream, so it may have more to read.
}

// Cursor says that a role with state has got all records of a source below Next, except those that were dropped on the way.
type Cursor struct {
	Role              string
	Source, Gen, Next uint64
}
