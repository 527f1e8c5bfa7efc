package state

import "time"

// Flow is a snapshot of a pipeline's progress: how far each source has read, and how far its records have traveled.
//
// A windowing step needs it when no lines arrive from a partition. If the partition is idle, the watermark may advance
// without it. If its records are merely delayed on their way to the step, the watermark must wait for them.
//
// The snapshot has no data from nodes that did not respond.
type Flow struct {
	// Asked is when the nodes were polled for this snapshot, so the data is at least that recent. It is zero until a poll
	// has had a response.
	Asked time.Time `json:"-"`
	// Heads says how far each source with unacked records has been read and acked.
	Heads []SourceProgress
	// Cursors says how far each stateful role has received the records of each source.
	Cursors []RoleProgress
}

// SourceProgress is the progress of a source (one partition of a tap): how far it has been read and acked.
type SourceProgress struct {
	Role        string
	Source, Gen uint64 // the source's ID and its generation; each generation numbers the records anew
	Acked       uint64 // the low-water mark: all records with a lower sequence number are acked
	Next        uint64 // all records with a lower sequence number have been read
	Blocked     bool   // the source is under backpressure, so it may have more to read
}

// RoleProgress is the progress of a stateful role: it has received every record of a source with a sequence number below
// Next, except those that never reach it, for example because an upstream role has filtered them out.
type RoleProgress struct {
	Role              string
	Source, Gen, Next uint64 // the source's ID, its generation, and the first sequence number that may still be missing
}
