package stream

import (
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"weir/internal/base/wait"
	"weir/internal/failure/breaker"
	"weir/stream/internal/link"
	"weir/stream/internal/seqpath"
	"weir/stream/wire"
)

// Records that wait for an open breaker use their attempts once the input has ended and all of them have been tried. An
// inlet cannot see that by itself: an empty queue may only mean that an upstream role is slow. It therefore asks:
//
//  1. While its breaker is open in a batch run, the inlet keeps sending INPUT-END frames to its senders.
//  2. A sender responds with an INPUT-END frame that says whether it has no untried record and expects no new one. A tap
//     knows that. Any other role uses the latest responses of its own senders, and asks them again.
//  3. The inlet adds what it knows of the keyed records that wait in its own queues.
//
// Healthy pipelines send no such frames.

// inputEndPollInterval is how often an inlet asks. The response takes one interval for each upstream role.
const inputEndPollInterval = 100 * time.Millisecond

// pollInputEnd updates the breaker, and repeats itself for as long as the breaker needs that.
func (br *breakerRule) pollInputEnd() {
	br.isPolling = br.circuit.WatchesInput() && !br.isStopped
	if br.isPolling {
		br.circuit.SetAllTried(br.input.isAllTried())
		br.wakeForNextCall()
		br.lock.afterFuncLocked(inputEndPollInterval, br.pollInputEnd)
	}
}

// askInputEnd reports whether the role has no untried record and will get none, according to the latest responses of its
// senders. It requests new ones. The caller must hold in.mu.
func (in *Inlet) askInputEnd() (isAllTried bool) {
	isAllTried = true
	for _, r := range in.links {
		isAllTried = isAllTried && r.inputEnd.hasEnded
		r.inputEnd.isDue.Store(true)
		wait.Notify(r.wakeWriter)
	}
	if !isAllTried || in.intake == (plainIntake{}) {
		return isAllTried
	}
	isUntried := func(qr queuedRecord) bool {
		id := breaker.ID{Source: qr.rec.Source, Gen: qr.rec.Gen, Seq: qr.rec.Seq, Path: qr.rec.Path}
		lines := (&Out{Body: qr.rec.Body, Header: qr.rec.Header}).lineCount()
		return seqpath.Path(qr.rec.SequencePath).TombstoneKind() == 0 && (in.breaker.circuit == nil || !in.breaker.circuit.IsTried(id, int(lines)))
	}
	for i := range in.keyed.slots {
		if slices.ContainsFunc(in.keyed.slots[i].records, isUntried) {
			return false
		}
	}
	return len(in.queue) == 0 && in.pool.BusyRecords == 0
}

// inputEndMechanism exchanges the INPUT-END frames.
var inputEndMechanism = link.Mechanism[*Sender, *Receiver]{
	AtSender: func(s *Sender) link.Attachment { return &inputEndSender{sender: s} },
	AtReceiver: func(r *Receiver) link.Attachment {
		r.inputEnd.receiver = r
		return &r.inputEnd
	},
}

// inputEndReceiver sends the requests of one link.
type inputEndReceiver struct {
	receiver *Receiver
	isDue    atomic.Bool
	hasEnded bool // the latest response; protected by Inlet.mu
}

func (*inputEndReceiver) Handles(t wire.Type) bool { return t == wire.TypeInputEnd }

// AppendFrames appends an INPUT-END frame if the inlet has asked.
func (ie *inputEndReceiver) AppendFrames(frames []byte) []byte {
	if ie.isDue.Swap(false) {
		return wire.AppendInputEnd(frames, false)
	}
	return frames
}

// HandleFrame stores the response of the link's sender.
func (ie *inputEndReceiver) HandleFrame(_ wire.Type, body []byte) error {
	hasEnded, err := wire.ParseInputEnd(body)
	if err != nil {
		return fmt.Errorf("input-end: %w", err)
	}
	ie.receiver.inlet.mu.Lock()
	defer ie.receiver.inlet.mu.Unlock()
	ie.hasEnded = hasEnded
	return nil
}

// inputEndSender has the response that a sender owes. Protected by Outlet.mu.
type inputEndSender struct {
	sender                 *Sender
	isDue, expectsNoRecord bool
}

func (*inputEndSender) Handles(t wire.Type) bool { return t == wire.TypeInputEnd }

// HandleFrame schedules the response to an INPUT-END frame.
func (ie *inputEndSender) HandleFrame(wire.Type, []byte) error {
	o, isUpstreamTried := ie.sender.outlet, true
	if in := o.inlet.Load(); in != nil {
		in.mu.Lock()
		isUpstreamTried = in.askInputEnd()
		in.mu.Unlock()
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	ie.isDue, ie.expectsNoRecord = true, isUpstreamTried && o.sources.ended == o.sources.running
	wait.Notify(ie.sender.wakeWriter)
	return nil
}

// AppendFrames appends the response, if one is due. The caller must hold Outlet.mu.
func (ie *inputEndSender) AppendFrames(frames []byte) []byte {
	if !ie.isDue {
		return frames
	}
	ie.isDue = false
	return wire.AppendInputEnd(frames, ie.expectsNoRecord && !ie.sender.hasUntriedRecord())
}

// hasUntriedRecord reports whether the link's edge has an untried record that the receiver cannot see. A keyed record stays
// with its receiver, whereas any other may return to any link.
func (s *Sender) hasUntriedRecord() bool {
	e := s.edge
	if e.keyed != nil {
		return s.pending != nil || e.requeuedCount() > 0
	}
	isUntried := func(u unassignedRecord) bool { return !u.failure.isTriedRecord() }
	for _, queue := range [...][]unassignedRecord{e.plain.unassigned, e.plain.nacked, e.plain.retries, e.quarantine.readyToSend} {
		if slices.ContainsFunc(queue, isUntried) {
			return true
		}
	}
	for _, other := range e.senders {
		for seq := other.link.Next(); seq > other.link.Base(); seq-- {
			if other.link.Stage(seq-1) == link.Unhandled && !other.link.At(seq-1).failure.isTriedRecord() {
				return true
			}
		}
	}
	return len(e.quarantine.pendingSuspects) > 0
}

// isTriedRecord reports whether a breaker has said that nothing is left to try of the record whose latest failure is f,
// which may be nil.
func (f *deliveryFailure) isTriedRecord() bool { return f != nil && f.isTried }
