package send

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"weir/internal/base/wait"
	"weir/stream/internal/watermark"
	"weir/stream/wire"
)

// Each node forwards each new low-water and high-water mark on all its links. Between two roles of ten nodes, one mark
// would thus cost a hundred packets, every few milliseconds. On a wide edge, marks therefore travel with the next batch:
//
//   - A low-water mark leaves immediately on one link, so it still reaches a sink without delay.
//   - A link that writes nothing else gets its marks after maxMarkDelay.
//
// A late mark only makes a node retain state for longer. No record overtakes a mark, because a link writes its marks first.

const (
	// maxEagerMarkLinks is the number of links up to which an edge sends each mark immediately on all of them.
	maxEagerMarkLinks = 3
	// maxMarkDelay is how long a mark may wait for a batch.
	maxMarkDelay = 500 * time.Millisecond
)

// SendLowWater queues a low-water mark on all links of the outlet. If several marks of one generation are waiting on a
// link, only the highest is sent.
func (o *Outlet) SendLowWater(m wire.LowWater) {
	if o.cfg.NoLowWater { // the source skips records that a later source will send, so a mark would be wrong
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, e := range o.edges {
		if e.lowWater.Raise(m) {
			for _, s := range e.senders {
				s.marks.queueLowWater(m)
			}
			e.scheduleMarks(true)
		}
	}
}

// SendHighWater stores a mark and, if it is new, sends it on all links.
func (o *Outlet) SendHighWater(m wire.LowWater) {
	if !o.highWaters.Advance(m) {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, e := range o.edges {
		for _, s := range e.senders {
			s.marks.queueHighWater(watermark.GenerationID{Source: m.Source, Gen: m.Gen})
		}
		e.scheduleMarks(false)
	}
}

// scheduleMarks is called after a mark has been queued on all links of the edge.
func (e *outboundEdge) scheduleMarks(needsOneLink bool) {
	// Merges and ordered roles, whose edges are keyed, may be waiting for a mark. A tap's last marks end its run.
	isAwaited := e.keyed != nil || e.outlet.sources.ended > 0
	if isAwaited || len(e.senders) <= maxEagerMarkLinks {
		e.flushMarks()
		return
	}
	if needsOneLink { // Prefer the link that is writing batches anyway.
		wait.Notify(cmp.Or(e.plain.run.link, e.senders[e.plain.nextIndex%len(e.senders)]).wakeWriter)
	}
	if e.marksDueAt.IsZero() {
		now := time.Now()
		e.marksDueAt = now.Add(maxMarkDelay)
		e.outlet.timer.schedule(e.marksDueAt, now)
	}
}

// flushDueMarks is called whenever the outlet's timer fires.
func (e *outboundEdge) flushDueMarks(now time.Time) {
	if now.Before(e.marksDueAt) {
		e.outlet.timer.schedule(e.marksDueAt, now)
	} else {
		e.flushMarks()
	}
}

func (e *outboundEdge) flushMarks() {
	e.marksDueAt = time.Time{}
	for _, s := range e.senders {
		if len(s.marks.lowWaters)+len(s.marks.highWaters) > 0 {
			wait.Notify(s.wakeWriter)
		}
	}
}

// FlushMarks makes all links write their queued marks. It acquires o.mu.
func (o *Outlet) FlushMarks() {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, e := range o.edges {
		e.flushMarks()
	}
}

// markSender lists the generations whose latest marks a link has yet to send. Protected by Outlet.mu.
type markSender struct {
	sender                *Sender
	lowWaters, highWaters []watermark.GenerationID
}

// queueKnownMarks makes a new link start with all known marks.
func (ms *markSender) queueKnownMarks() {
	for m := range ms.sender.edge.lowWater.All {
		ms.queueLowWater(m)
	}
	for _, id := range ms.sender.outlet.highWaters.Generations() {
		ms.queueHighWater(id)
	}
}

func (ms *markSender) queueLowWater(m wire.LowWater) {
	if id := (watermark.GenerationID{Source: m.Source, Gen: m.Gen}); !slices.Contains(ms.lowWaters, id) {
		ms.lowWaters = append(ms.lowWaters, id)
	}
}

func (ms *markSender) queueHighWater(id watermark.GenerationID) {
	if !slices.Contains(ms.highWaters, id) {
		ms.highWaters = append(ms.highWaters, id)
	}
}

func (ms *markSender) AppendFrames(frames []byte) []byte {
	for _, id := range ms.lowWaters {
		if m := ms.sender.edge.lowWater.Find(id); m != nil {
			frames = m.Append(frames)
		}
	}
	if len(ms.highWaters) > 0 {
		frames = ms.sender.outlet.highWaters.AppendFrames(frames, ms.highWaters)
	}
	ms.lowWaters, ms.highWaters = ms.lowWaters[:0], ms.highWaters[:0]
	return frames
}

func (*markSender) Handles(t wire.Type) bool { return t == wire.TypeHighWater }

// HandleFrame stores a mark that has followed the receiver's HELLO-OK.
func (ms *markSender) HandleFrame(_ wire.Type, body []byte) error {
	m, err := wire.ParseLowWater(body)
	if err != nil {
		return fmt.Errorf("high-water: %w", err)
	}
	ms.sender.outlet.highWaters.Advance(m)
	return nil
}
