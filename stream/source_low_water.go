package stream

import (
	"slices"

	"weir/stream/internal/dedup"
	"weir/stream/wire"
)

const (
	// maxTrackedSources limits the number of sources whose low-water marks are remembered.
	maxTrackedSources = 4096
	// maxMarksPerSource limits the generations of one source whose marks are remembered. A new link receives all of these
	// marks, and each takes one of the dedup.MaxGenerations places that a sink's dedup set has for the source. The limit leaves
	// half of them free, so that old marks do not evict a generation whose records are still arriving.
	maxMarksPerSource = dedup.MaxGenerations / 2
)

// generationID identifies a generation of a source, which is one numbering of a tap partition's records. Generations
// are random numbers, and so have no order. Of two generations, the newer one is that whose mark has the higher claim
// number, because that number grows whenever a node claims the partition.
type generationID struct{ source, gen uint64 }

// lowWaterMarks holds the highest known low-water mark of each generation, by source ID. A low-water mark is the
// sequence number (Next) below which all records of a source are acked end to end. Marks flow downstream from the tap,
// and let sinks, merges and ordered roles discard old state.
//
// For each source, the most recently raised mark comes last. The caller provides locking.
type lowWaterMarks map[uint64][]wire.LowWater

// raise stores m if it is an advance, and reports whether it is. It is not if its generation already has a mark that is
// at least as high, or if a newer claim has started another generation. If there are too many sources, an arbitrary one
// is evicted, whose next mark will then count as an advance.
func (lw lowWaterMarks) raise(m wire.LowWater) bool {
	marks, known := lw[m.Source]
	for _, old := range marks {
		if old.Gen == m.Gen && m.Next <= old.Next {
			return false
		}
	}
	if known && marks[len(marks)-1].Gen != m.Gen && m.Claim < marks[len(marks)-1].Claim {
		return false
	}
	if !known && len(lw) >= maxTrackedSources {
		for source := range lw {
			delete(lw, source)
			break
		}
	}
	marks = slices.DeleteFunc(marks, func(old wire.LowWater) bool { return old.Gen == m.Gen })
	if len(marks) == maxMarksPerSource {
		marks = slices.Delete(marks, 0, 1)
	}
	lw[m.Source] = append(marks, m)
	return true
}

// find returns the mark of a generation, or nil. The pointer is valid until the next call of raise.
func (lw lowWaterMarks) find(id generationID) *wire.LowWater {
	marks := lw[id.source]
	for i := range marks {
		if marks[i].Gen == id.gen {
			return &marks[i]
		}
	}
	return nil
}

// firstUnacked returns the sequence number of the first record of a generation that is not known to be acked.
func (lw lowWaterMarks) firstUnacked(id generationID) uint64 {
	if m := lw.find(id); m != nil {
		return m.Next
	}
	return 0
}

// all iterates over all marks.
func (lw lowWaterMarks) all(yield func(wire.LowWater) bool) {
	for _, marks := range lw {
		for _, m := range marks {
			if !yield(m) {
				return
			}
		}
	}
}

// latest returns the most recently raised mark of each source.
func (lw lowWaterMarks) latest() (latest []wire.LowWater) {
	for _, marks := range lw {
		latest = append(latest, marks[len(marks)-1])
	}
	return latest
}

// SendLowWater queues a low-water mark on all links of the outlet. If several marks of one generation are waiting on a
// link, only the highest is sent.
func (o *Outlet) SendLowWater(m wire.LowWater) {
	if o.cfg.NoLowWater { // the source skips records that a later source will send, so a mark would be wrong
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, e := range o.edges {
		if e.lowWater.raise(m) {
			for _, s := range e.senders {
				s.marks.queueLowWater(m)
			}
			e.scheduleMarks(true)
		}
	}
}

// Known returns the highest low-water mark of a generation that downstream nodes know of. Receivers report their marks
// when links to them are opened. A restarting source resumes from that mark if it is higher than the checkpoint in the
// cluster's log.
func (o *Outlet) Known(source, gen uint64) (wire.LowWater, bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if m := o.knownMarks.find(generationID{source, gen}); m != nil {
		return *m, true
	}
	return wire.LowWater{}, false
}

// recordKnownMarks stores the low-water marks that a receiver reported in its handshake.
func (o *Outlet) recordKnownMarks(marks []wire.LowWater) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, m := range marks {
		o.knownMarks.raise(m)
	}
}
