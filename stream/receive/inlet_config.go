package receive

import (
	"context"
	"log/slog"
	"time"

	"weir/internal/failure/breaker"
	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/internal/linkio"
	"weir/stream/send"
	"weir/stream/wire"
)

// maxDispatchDelay is how long queued records may wait before they are given to another handler loop, one of the
// goroutines that call the role's handler. It is long for a handler that takes microseconds, and imperceptible to a person.
const maxDispatchDelay = time.Millisecond

// fullRoleDispatchDelay replaces maxDispatchDelay while a role has no capacity for another bulk batch. The loop that frees
// the capacity normally takes that batch itself.
const fullRoleDispatchDelay = 20 * time.Millisecond

// InletConfig configures an Inlet. Handler and Budget are required.
type InletConfig struct {
	Role      string
	Handler   stream.Handler
	Capacity  int              // records in handlers at a time; 0 means CapacityDefault
	Outlet    *send.Outlet     // nil for a sink
	Budget    *datapath.Budget // the node's memory limit for records
	RecordMax int              // maximum body size in bytes; 0 means RecordBytesMax
	// HandlerLoops is the number of concurrent Handle calls. 0 means up to Capacity. If it is set, each batch is sized
	// to take about 200 ms. With one loop, outputs are sent in the order of their inputs,
	// except for records that are retried.
	HandlerLoops int
	// Procs is the number of processes that work on the records, if each of them takes several records at a time. 0
	// means that each handler loop does the work itself. The inlet uses it to measure utilization (Times), and to size
	// credit and work stealing.
	Procs int
	// Serial gives the handler one batch at a time, which has records of one source and is as large as possible. It is
	// meant for sinks.
	Serial bool
	// Linger is how long a Serial handler waits, from the start of one batch, for the next batch to grow. It applies
	// while more records keep coming. Use it for a sink whose acks no client awaits individually.
	Linger time.Duration
	// BatchRecords and BatchBytes lower the limits on the size of a batch. 0 means the default. No record is acked
	// before the outputs of its entire batch have been sent.
	BatchRecords, BatchBytes int
	// PendingDeadLetters limits the concurrent writes of dead letters, each for one record or batch. 0 means the default.
	PendingDeadLetters int
	// AdmitDeadLetter, if not nil, is called once for each dead letter before it is stored. If mayReject is set, it may
	// report false. The record then stays unacked, and the function must have called StopIntake.
	AdmitDeadLetter func(l stream.Letter, mayReject bool) bool
	// Assembly configures an assembling role: a merge or an ordered role, which waits for records that belong
	// together. It is nil for other roles.
	Assembly *datapath.Assembly
	// AllowsOvertaking reports whether a sink with Assembly.IsImplied can take records that overtake a late one. It may block,
	// and may be nil.
	AllowsOvertaking func(context.Context) bool
	// Sharing configures work stealing. It applies while Inlet.Share has enabled work stealing, and only if there is
	// no Deadline.
	Sharing datapath.Sharing
	// HasGenerator says that one line may give outputs of any size. Those that must wait for the end of their call wait on disk.
	// HoldsOutputs makes all outputs wait, so that a failed call leaves none.
	HasGenerator, HoldsOutputs bool
	// BatchDemand is the result of BatchDemandOf for the role's handler.
	BatchDemand uint64
	// PackedMax, if not 0, is the maximum size in bytes of a record with buffers, which do not count toward RecordMax.
	PackedMax int
	// TakesBuffers says that Handler can work with the bytes and arrays of documents (docbuffer.Consumer). Otherwise it gets JSON.
	TakesBuffers bool
	// ConsumesFileRefs says that Handler can fetch the files above RecordMax that records refer to, as only weir's own
	// handlers can. Otherwise such records become dead letters. Deadline and Sharing do not apply to them.
	ConsumesFileRefs bool
	// PrefetchFile is called repeatedly with the headers of the next queued reference, while Handler works on another one.
	// It must not block, and may be nil.
	PrefetchFile func(header map[string]string)
	// SmallInputs and SmallOutputs let files that would fit into a record travel by reference. Both are set, or neither.
	SmallInputs  SmallInputs
	SmallOutputs SmallOutputs
	// PrefersFileRefs asks the senders to keep their output files, because the sink has them uploaded from there.
	PrefersFileRefs bool
	// OnLowWater is called with each new low-water mark. It must not block.
	OnLowWater func(wire.LowWater)
	// OnFlush is set for a [stream.BufferedSink]. It is called when an upstream role is waiting for the acks of the records
	// handled so far. It must not block.
	OnFlush func()
	// Attempts is how often a record may fail before it becomes a dead letter. 0 means AttemptsDefault.
	Attempts int
	Backoff  stream.Backoff // delay between attempts; the zero value means none
	// Breaker configures the circuit breaker of a role that calls a program or an endpoint. If it is nil, each failure
	// counts against its record.
	Breaker *breaker.Config
	// Deadline is how long a handler may go without progress. 0 means forever. Progress is an emitted or acked output,
	// a nacked record, or a call of Batch.Progress. When the deadline passes, the handler's context is cancelled, and
	// the records that it has not handled fail.
	Deadline time.Duration
	// Dead stores a dead letter. It keeps trying until ctx is done, and returns nil once the dead letter is durable.
	// Any other error stops the run. It may be called concurrently. If Dead is nil, a record that cannot be handled
	// stops the run, unless an edge starts at the role's PortDead.
	Dead func(context.Context, stream.Letter) error
	// Claim returns the newest known claim (the fencing token for reading a partition) of a source, or 0 if none is
	// known. Records that come directly from a tap with a lower claim are rejected. Claim is called with a lock held,
	// and must not block. It may be nil.
	Claim func(source uint64) uint64
	Log   *slog.Logger    // nil discards the log
	Hooks *datapath.Hooks // nil except in the simulator

	dropAcks bool // test hook: send only credit, and no acks
}

// singleAttempt reports whether each record gets only one attempt. Such records run in batches of their own, so that
// none can fail because of another.
func (c *InletConfig) singleAttempt() bool { return c.Attempts == 1 && !c.Serial }

// downstreamRTT returns the longest round-trip time from this role to a sink.
func (c *InletConfig) downstreamRTT() time.Duration {
	if c.OnFlush != nil { // OnFlush is set only if the role itself withholds acks
		return linkio.BufferedSinkRTT
	}
	return c.Outlet.DownstreamRTT()
}
