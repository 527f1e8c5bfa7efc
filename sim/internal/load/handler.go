package load

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"weir/internal/base/draw"
	"weir/internal/base/wait"
	"weir/internal/failure/breaker"
	"weir/sim/internal/check"
	"weir/stream"
	"weir/topology"
)

// roleHandler is the stream.Handler of a simulated processing role. For each record it reports the attempt to the
// history, and sleeps for the service time, which is how long the pretended work takes. It then does what the Workload,
// the generator of the simulated records, has planned for that record: it fails, hangs, crashes the node, or emits up
// to two outputs. That plan is a check.Fate.
//
// A record's body holds the number of its source record, and its path: the roles that it has passed, as in
// "source>work". So that runs are reproducible, random choices are hashes of these and the seed, computed by package
// draw. draw.Mix hashes two values together. Mixing in an arbitrary constant, as in draw.Mix(hash, 5), makes one choice
// independent of the others.
type roleHandler struct {
	w          *Workload
	id         topology.NodeID
	role       Role
	faults     *Pace // applies the scenario's faults, such as a slow or stalled node
	hasOutputs bool  // the role has outgoing edges
	// completedWork counts the records whose service time has ended.
	completedWork atomic.Uint64
}

// CalledService gives the role a breaker, as a program has. It implements breaker.Caller.
func (*roleHandler) CalledService() (breaker.Service, bool) { return breaker.Service{}, true }

func (h *roleHandler) Handle(ctx context.Context, b *stream.Batch) error {
	err := h.faults.Work(ctx, func() error { return stream.Each(h.handleRecord).Handle(ctx, b) })
	if ctx.Err() != nil { // the deadline has passed, or the node is stopping
		h.reportCanceled(b)
	}
	return err
}

var (
	errPlannedFailure = errors.New("the workload has it fail")
	errBrokenNode     = errors.New("the scenario has broken this node")
)

// handleRecord makes one attempt at one record.
func (h *roleHandler) handleRecord(ctx context.Context, r stream.Record, e stream.Emitter) error {
	number, path, err := h.w.identifyRecord(h.role.Name, &r)
	if err != nil {
		h.w.reportCorrupt(h.id, h.role.Name, r.Body)
		return err
	}
	// At a merge, r.Parts holds the outputs of the fork's branches. Verify that the expected ones have arrived.
	h.checkParts(number, path, r.Parts)
	// All kinds of events share the same generic fields. In this kind, Leaf is the hash of the path, N is the attempt, M is
	// the generation in the record's ID, and Text is the role.
	h.w.history.Add(check.Event{
		Kind: check.EventHandled, Node: h.id, Record: number, Leaf: draw.Hash(path), N: uint64(r.Attempt), M: r.ID.Gen, Text: h.role.Name,
	})
	inputPath := path
	path += ">" + h.role.Name
	planned := h.w.planOnArrival(h.id, h.role, &r, number, path)
	if h.faults.Broken() { // the scenario makes this node fail every record
		h.w.history.Add(check.Event{
			Kind: check.EventFailed, Node: h.id, Record: number, N: uint64(r.Attempt), M: h.completedWork.Load(), Text: h.role.Name,
		})
		return errBrokenNode
	}
	hash := draw.Mix(draw.Mix(h.w.seed, number), draw.Hash(path))
	if err := wait.Sleep(ctx, h.w.serviceTime(h.role, number, hash)); err != nil {
		return err
	}
	h.completedWork.Add(1)
	switch {
	case planned.Poison:
		return failPoison(planned, hash)
	case planned.Hangs, planned.Kills: // block until the handler is canceled, or the node is killed
		if planned.Kills {
			h.w.requestCrash(ctx, Crash{h.id, number})
		}
		<-ctx.Done()
		return context.Cause(ctx)
	case r.Attempt <= planned.Fails: // planned.Fails is the number of attempts that must fail
		return errPlannedFailure
	case h.role.Optional: // a role that the scenario may remove from the graph, and that must not change records
		return h.passThrough(ctx, r, e, number, inputPath)
	case !h.hasOutputs, planned.None: // the record has no output
		return nil
	}
	outs, header := []string{path}, r.Header
	if r.Parts != nil { // the role is a merge
		header = r.Parts[0].Header
	}
	if planned.Pair { // the record has two outputs
		outs = append(outs, path+secondOutputSuffix)
		if h.w.mayReorderOutputs && draw.Mix(hash, uint64(time.Now().UnixNano()))&1 == 0 { // vary the order between attempts
			outs[0], outs[1] = outs[1], outs[0]
		}
	}
	for _, path := range outs {
		if err := e.Emit(ctx, stream.Out{Body: h.w.makeBody(number, path), Header: header}); err != nil {
			return err
		}
	}
	return nil
}

// reportCanceled records in the history that the handler of a batch was canceled. It adds an EventLate for each record,
// which means that the handler did not finish the record in time.
func (h *roleHandler) reportCanceled(b *stream.Batch) {
	for i := range b.Records {
		if number, path, err := h.w.identifyRecord(h.role.Name, &b.Records[i]); err == nil {
			h.w.history.Add(check.Event{Kind: check.EventLate, Node: h.id, Record: number, Leaf: draw.Hash(path), Text: h.role.Name})
		}
	}
}

// failPoison fails an attempt at a poison record: with stream.Poison, with a panic, or with a plain error. A record
// fails in the same manner on every attempt.
func failPoison(f check.Fate, hash uint64) error {
	switch {
	case f.AtOnce: // the record must become a dead letter without retries
		return stream.Poison(errPlannedFailure)
	case draw.Mix(hash, 5)%2 == 0:
		panic(fmt.Sprintf("planned, for a poison record: %v", errPlannedFailure))
	}
	return errPlannedFailure
}

// Crash is a request to kill a node, because it is handling a record that is planned to crash it.
type Crash struct {
	Node   topology.NodeID
	Record uint64
}

// requestCrash asks the simulator to kill the node. It returns when the request has been received from
// Workload.Crashes, or when ctx is done.
func (w *Workload) requestCrash(ctx context.Context, c Crash) {
	select {
	case w.crashes <- c:
	case <-ctx.Done():
	}
}

// serviceTime returns how long role r works on a record. That is normally 0.5 to 1.5 times the role's average, r.Takes.
// If r.Varies is N > 0, one record in N is an outlier that takes N times the average.
//
// The simulated taps read records in bursts, one every w.burstInterval. All records of a burst usually take the same
// time, so that they finish together and are acked in one packet. In one of every mixedBurstPeriod bursts, each record
// has its own time instead, so that records finish out of order.
func (w *Workload) serviceTime(r Role, number, hash uint64) time.Duration {
	if r.Varies > 0 && draw.Mix(hash, 6)%uint64(r.Varies) == 0 {
		return r.Takes * time.Duration(r.Varies)
	}
	partition, offset := number>>check.RecordBits, number&(1<<check.RecordBits-1) // a record's number combines these two
	burstHash := draw.Mix(draw.Mix(w.seed, partition), draw.Mix(draw.Hash(r.Name), uint64(time.Duration(offset)*w.recordInterval/w.burstInterval)))
	if burstHash%mixedBurstPeriod != 0 {
		hash = burstHash
	}
	// draw.Unit maps a hash to [0, 1). Rounding leaves only a few distinct times, so that more records finish together.
	return time.Duration((0.5 + draw.Unit(hash)) * float64(r.Takes)).Round(max(r.Takes/serviceTimeSteps, 1))
}
