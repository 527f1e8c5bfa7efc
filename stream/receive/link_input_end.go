package receive

import (
	"fmt"
	"slices"
	"sync/atomic"

	"weir/internal/base/wait"
	"weir/stream"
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
		id := stream.ID{Source: qr.rec.Source, Gen: qr.rec.Gen, Seq: qr.rec.Seq, Path: qr.rec.Path}
		r := stream.Record{ID: id, Out: stream.Out{Body: qr.rec.Body, Header: qr.rec.Header}}
		return seqpath.Path(qr.rec.SequencePath).TombstoneKind() == 0 && !in.breaker.IsTried(&r)
	}
	for i := range in.keyed.slots {
		if slices.ContainsFunc(in.keyed.slots[i].records, isUntried) {
			return false
		}
	}
	return len(in.queue) == 0 && in.pool.BusyRecords == 0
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
