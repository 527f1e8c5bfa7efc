package handlercall

import (
	"cmp"
	"context"
	"sync"

	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/internal/acktrack"
	"weir/stream/internal/memory"
	"weir/stream/send"
	"weir/stream/wire"
)

// Config is what the calls of one role on one node have in common. receive.InletConfig explains the settings that it shares.
type Config struct {
	Name                string // of the role
	Handler             stream.Handler
	Outlet              *send.Outlet // nil for a sink
	Budget              *datapath.Budget
	Held                *memory.HeldSet // is charged for deferred outputs
	Links               Links
	RecordMax, Attempts int
	IsSink              bool
	IsBulk              bool         // the handler works on all records of a batch concurrently, so there are many batches
	WantsLines          bool         // the handler gets a document as plain lines
	TakesBuffers        bool         // the handler gets a document with its buffers, and not as plain JSON
	HasGenerator        bool         // see receive.InletConfig
	HoldsOutputs        bool         // likewise
	HasDeadline         bool         // calls have a Watchdog
	IsUnhealthy         func() bool  // the senders find this node suspect, or have ejected it
	SmallOutputs        OutputHolder // may be nil
	// PrepareReturn returns a function that gives a record back to its sender. Only that function may acquire locks.
	PrepareReturn func(*acktrack.Tracker) func()

	StoreDeadLetter    func(context.Context, stream.Letter) error // may be nil
	AdmitDeadLetter    func(l stream.Letter, mayReject bool) bool // may be nil
	PendingDeadLetters int                                        // limits the concurrent writes; 0 means the default
	Goroutines         *sync.WaitGroup                            // runs those writes; the inlet waits for it
}

// Links reaches the link on which a record has arrived, through the record's ack tracker.
type Links interface {
	// Origin returns the pipeline and the role from which the record has come.
	Origin(t *acktrack.Tracker) (pipeline, role string)
	// StopRun asks the record's sender to stop the pipeline.
	StopRun(t *acktrack.Tracker, n wire.Nack)
}

// Role is what all batches of an inlet share.
type Role struct {
	Config
	DeadLetters DeadLetterWriter
	gate        outputGate
}

// NewRole returns a role that has written no dead letter.
func NewRole(cfg Config) *Role {
	r := &Role{Config: cfg}
	r.DeadLetters.cfg = &r.Config
	r.DeadLetters.sem = make(chan struct{}, min(cmp.Or(cfg.PendingDeadLetters, maxPendingDeadLetters), maxPendingDeadLetters))
	return r
}
