package stream

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"weir/internal/base/wait"
	"weir/internal/responsecache"
	"weir/stream/wire"
)

// This file tells responsecache.Repeats which records are redelivered, that is, may have had calls that no node will report.
//
// A sender flags the records of a link that has ended (Sender.reclaimWindow), and their outputs inherit the flag. A lost tap leaves no sender
// behind, so it publishes in advance how far it has read:
//
//  1. The source sends a high-water mark downstream, and SourceConfig.OnHighWater may save it.
//  2. Every role keeps the marks and forwards them. It also returns them on each new link, for roles upstream that have restarted.
//  3. A record is redelivered if its root is below the mark of an earlier claim, or below SourceConfig.HighWater.

// peerLost is the Count of a ShareOver for a loan whose other party has lost its link.
const peerLost = 1

// Repeats returns the counter of the role's repeated calls on this node. Its methods take no lock.
func (in *Inlet) Repeats() *responsecache.Repeats { return &in.repeats }

// trackCalls gives each record of a batch its Calls, if the role's calls may be costly.
func (in *Inlet) trackCalls(b *Batch) {
	if !in.cost.enabled {
		return
	}
	var gen generationID
	var claim, sentBefore uint64
	for i := range b.Records {
		r, e := &b.Records[i], b.emitters[i]
		if id := (generationID{r.ID.Source, r.ID.Gen}); id != gen || b.claims[i] != claim {
			gen, claim = id, b.claims[i]
			sentBefore = in.highWaters().beforeClaim(gen, claim)
		}
		lineage := &b.weights[i].parent
		lineage.Redelivered = lineage.Redelivered || b.hasSuspects || r.ID.Seq < sentBefore
		e.calls.Reset(&in.repeats, lineage.Redelivered)
		r.Calls = &e.calls
	}
}

// takeCalls removes the pending calls of all records, and returns their number.
func (b *Batch) takeCalls() (calls uint64) {
	for i := range b.Records {
		calls += b.Records[i].Calls.Take(responsecache.AllCalls)
	}
	return calls
}

// discardOvertaken discards the calls of a batch that a helper has finished first. The finished pieces of a divided block are part of
// the result, and workStealer.runCaptured discards the others.
func (b *Batch) discardOvertaken() {
	if b.timedUnits > 0 {
		b.inlet.repeats.AddDiscarded(b.takeCalls())
	}
}

// sentOutputs reports whether outputs of record i have left before its handler failed. An emitter holds back only the newest one.
func (b *Batch) sentOutputs(i int) bool { return !b.sequenced && b.emitters[i].ordinal > 0 }

// maxCalls returns how many calls the piece may take.
func (p *workChunk) maxCalls() (lines uint64) {
	if p.parent.isSplit {
		return uint64(p.units)
	}
	for i := range p.parent.batch.Records {
		lines += p.parent.batch.Records[i].lineCount()
	}
	return lines
}

// highWaters holds the high-water marks of at most maxTrackedSources generations. The zero value is empty. No other lock is taken under mu.
type highWaters struct {
	mu    sync.Mutex
	marks map[generationID]highWater
}

// highWater says how far a generation has been sent. next and earlierNext are the first roots that were not.
type highWater struct {
	claim, next uint64 // of the newest claim
	earlierNext uint64 // the highest of all earlier claims
}

// raise stores a mark, and reports whether it is new.
func (h *highWaters) raise(m wire.LowWater) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	id := generationID{m.Source, m.Gen}
	old, known := h.marks[id]
	mark := old
	switch {
	case m.Claim > old.claim:
		mark = highWater{claim: m.Claim, next: m.Next, earlierNext: max(old.earlierNext, old.next)}
	case m.Claim == old.claim:
		mark.next = max(old.next, m.Next)
	default:
		mark.earlierNext = max(old.earlierNext, m.Next)
	}
	if h.marks == nil {
		h.marks = make(map[generationID]highWater)
	}
	if !known && len(h.marks) == maxTrackedSources {
		for other := range h.marks {
			delete(h.marks, other)
			break
		}
	}
	h.marks[id] = mark
	return mark != old
}

// beforeClaim returns the first root of a generation that no earlier claim has sent.
func (h *highWaters) beforeClaim(id generationID, claim uint64) uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	mark := h.marks[id]
	if claim > mark.claim {
		return max(mark.earlierNext, mark.next)
	}
	return mark.earlierNext
}

func (h *highWaters) generations() []generationID {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Collect(maps.Keys(h.marks))
}

// appendFrames appends the HIGH-WATER frames of some generations.
func (h *highWaters) appendFrames(frames []byte, ids []generationID) []byte {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, id := range ids {
		mark := h.marks[id]
		if mark.earlierNext > 0 {
			frames = wire.LowWater{Source: id.source, Gen: id.gen, Claim: mark.claim - 1, Next: mark.earlierNext}.AppendHighWater(frames)
		}
		frames = wire.LowWater{Source: id.source, Gen: id.gen, Claim: mark.claim, Next: mark.next}.AppendHighWater(frames)
	}
	return frames
}

func (h *highWaters) appendAll(frames []byte) []byte { return h.appendFrames(frames, h.generations()) }

// highWaters returns the marks of the role, which its inlet and its outlet share.
func (in *Inlet) highWaters() *highWaters {
	if in.cfg.Outlet != nil {
		return &in.cfg.Outlet.highWaters
	}
	return &in.sinkHighWaters
}

// receiveHighWater handles a HIGH-WATER frame from upstream.
func (in *Inlet) receiveHighWater(body []byte) error {
	m, err := wire.ParseLowWater(body)
	switch {
	case err != nil:
		return fmt.Errorf("high-water: %w", err)
	case in.cfg.Outlet != nil:
		in.cfg.Outlet.sendHighWater(m)
	default:
		in.sinkHighWaters.raise(m)
	}
	return nil
}

// sendHighWater stores a mark and, if it is new, sends it on all links.
func (o *Outlet) sendHighWater(m wire.LowWater) {
	if !o.highWaters.raise(m) {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, e := range o.edges {
		for _, s := range e.senders {
			s.queueHighWater(generationID{m.Source, m.Gen})
		}
	}
}

// queueHighWater has the link's writer send the marks of a generation. The caller holds the outlet's mu.
func (s *Sender) queueHighWater(id generationID) {
	if s.version >= wire.VersionRepeats && !slices.Contains(s.highWaterDue, id) {
		s.highWaterDue = append(s.highWaterDue, id)
		wait.Notify(s.wakeWriter)
	}
}

// appendHighWaters appends the queued marks. The caller holds the outlet's mu.
func (s *Sender) appendHighWaters(frames []byte) []byte {
	if len(s.highWaterDue) > 0 {
		frames = s.outlet.highWaters.appendFrames(frames, s.highWaterDue)
		s.highWaterDue = s.highWaterDue[:0]
	}
	return frames
}

// publishHighWater publishes how far the source has read, at most once in lowWaterInterval, until ctx is done.
func (s *Source) publishHighWater(ctx context.Context) {
	for wait.For(ctx, s.numbered) == nil {
		s.mu.Lock()
		next := s.window.next
		s.mu.Unlock()
		s.cfg.Outlet.sendHighWater(wire.LowWater{Source: s.cfg.ID, Gen: s.cfg.Gen, Claim: s.cfg.Claim, Next: next})
		s.cfg.OnHighWater(next)
		_ = wait.Sleep(ctx, lowWaterInterval) // The loop's condition sees the error too.
	}
}
