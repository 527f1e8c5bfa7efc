package datapath

import "time"

// Assembly configures an assembling role, which holds its records until all that belong together have arrived. The
// role is either a merge or an ordered role.
type Assembly struct {
	// Order makes the role an ordered role, whose handler receives the records in the order in which their tap read
	// them. Otherwise the role is a merge, whose handler receives all parts of a fork together, in Record.Parts.
	Order bool
	// IsImplied is set for a sink that has Order only so that the last line of each key wins. Later records may overtake a late
	// one if that sink agrees, and the source records of JobSource, which is the job tap or 0, never wait for each other.
	IsImplied bool
	JobSource uint64
	// Any makes a merge handle a fork even if some branch produced no output. Otherwise such a fork becomes a dead
	// letter.
	Any bool
	// Timeout is how long the parts of a fork wait for the remaining ones. 0 means forever. After the timeout, missing
	// parts are treated as if their branch had produced no output. The clock stops while the role has a backlog,
	// because the missing parts may be in it.
	Timeout time.Duration
}

// Rate limits how fast an inlet takes records. The zero value means no limit.
type Rate struct {
	PerSecond float64
	Lines     bool // count lines instead of records
	Paced     bool // taking a record costs no token, because the handler calls stream.Pace before each request instead
}

// Sharing configures work stealing. It declares how other processes and nodes of a role may help with records that a
// handler has already taken.
type Sharing struct {
	// Lines declares that the handler produces one output line for each line of a block, so that others may process
	// some of the lines.
	Lines bool
	// Blocks declares that the handler starts a program for each block, and that the program treats each line
	// independently, so that others may process some of the lines.
	Blocks bool
	// Speculate lets an idle node repeat work that is taking long. Only the first result is sent downstream.
	Speculate bool
}

// Times is the utilization of a role on one node: how long its handlers have been busy, blocked and idle. Here each of
// the role's concurrent workers counts as one handler. While the role has n handlers, the sum of the three times grows
// by n seconds per second. The Times of a role's nodes can be added up.
type Times struct {
	Handlers int           `json:"handlers"` // current number; for a tap, the partitions being read
	Busy     time.Duration `json:"busy"`     // handling records, or reading in a tap
	Blocked  time.Duration `json:"blocked"`  // waiting for credit or memory
	Idle     time.Duration `json:"idle"`     // waiting for input

	// Paced is the time during which the role's rate limit allowed no further record. It is included in the other times.
	Paced time.Duration `json:"paced,omitempty"`
}

// Plus returns the sum of t and other.
func (t Times) Plus(other Times) Times {
	return Times{t.Handlers + other.Handlers, t.Busy + other.Busy, t.Blocked + other.Blocked, t.Idle + other.Idle, t.Paced + other.Paced}
}

// Since returns how much the times have grown since an earlier snapshot.
func (t Times) Since(earlier Times) Times {
	return Times{t.Handlers, t.Busy - earlier.Busy, t.Blocked - earlier.Blocked, t.Idle - earlier.Idle, t.Paced - earlier.Paced}
}

// Occupancy describes the current load of an inlet, and how many more records it could start. Nodes exchange it as JSON.
type Occupancy struct {
	Busy int // records that are in handlers
	// Free is the number of records that could start now. It is negative if the role is overloaded: -n means that n of the
	// Busy records were passed to a program that has not started on them yet.
	Free int
	// WaitingForOrder is the number of queued records that must wait for earlier ones, because they have the same key or the role
	// is ordered.
	WaitingForOrder int           `json:"Lined"`
	Handled         uint64        // records handled so far
	Service         time.Duration // service time: how long a handler has recently needed for each record
	Rate            float64       // rate limit in records per second; 0 if there is none
}

// Halt specifies what a slow role does with the records that it has not started.
type Halt int

const (
	// HaltNone handles the records normally.
	HaltNone Halt = iota
	// HaltReturning returns the records to their senders, so that other nodes can take them. If the role has keyed
	// input, is a merge or is ordered, it behaves like HaltHolding.
	HaltReturning
	// HaltHolding leaves the records in the queue.
	HaltHolding
)
