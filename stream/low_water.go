package stream

import (
	"slices"

	"weir/stream/wire"
)

const (
	// sourcesMax bounds the sources whose low-water marks are remembered.
	sourcesMax = 4096
	// marksMax bounds the generations of each. A new link gets all their marks, which must not push a generation out of a sink's memory.
	marksMax = generationsMax / 2
)

// genID names a generation of a source. Generations are random numbers: of two with one claim, nobody knows which is the newer one.
type genID struct{ source, gen uint64 }

// lowWaters is the highest low-water mark known of each generation, by source. The mark that rose last comes last. Pure.
type lowWaters map[uint64][]wire.LowWater

// note keeps m and reports whether it is news: it is higher than the mark of its generation, and no newer claim has begun another
// generation. Where there are too many sources, any one is forgotten, so that its next mark is news.
func (ms lowWaters) note(m wire.LowWater) bool {
	marks, known := ms[m.Source]
	for _, old := range marks {
		if old.Gen == m.Gen && m.Next <= old.Next {
			return false
		}
	}
	if known && marks[len(marks)-1].Gen != m.Gen && m.Claim < marks[len(marks)-1].Claim {
		return false
	}
	if !known && len(ms) >= sourcesMax {
		for source := range ms {
			delete(ms, source)
			break
		}
	}
	marks = slices.DeleteFunc(marks, func(old wire.LowWater) bool { return old.Gen == m.Gen })
	if len(marks) == marksMax {
		marks = slices.Delete(marks, 0, 1)
	}
	ms[m.Source] = append(marks, m)
	return true
}

// find returns the mark of a generation, or nil. It is valid until the next call of note.
func (ms lowWaters) find(id genID) *wire.LowWater {
	marks := ms[id.source]
	for i := range marks {
		if marks[i].Gen == id.gen {
			return &marks[i]
		}
	}
	return nil
}

// next returns the first root of a generation that is not known to be acked.
func (ms lowWaters) next(id genID) uint64 {
	if m := ms.find(id); m != nil {
		return m.Next
	}
	return 0
}

// all yields all marks.
func (ms lowWaters) all(yield func(wire.LowWater) bool) {
	for _, marks := range ms {
		for _, m := range marks {
			if !yield(m) {
				return
			}
		}
	}
}

// latest returns of each source the mark that rose last.
func (ms lowWaters) latest() (latest []wire.LowWater) {
	for _, marks := range ms {
		latest = append(latest, marks[len(marks)-1])
	}
	return latest
}

// SendLowWater passes a low-water mark on; each link gets the highest of each generation.
func (o *Outlet) SendLowWater(m wire.LowWater) {
	if o.cfg.NoLowWater {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, e := range o.edges {
		if e.lowWaters.note(m) {
			for _, s := range e.senders {
				s.lowWaterRose(m)
			}
		}
	}
}

// Known is the highest low-water mark that receivers knew of a generation when links to them were opened. A start of the source goes
// on there if that is higher than what the log has.
func (o *Outlet) Known(source, gen uint64) (wire.LowWater, bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if m := o.known.find(genID{source, gen}); m != nil {
		return *m, true
	}
	return wire.LowWater{}, false
}

// learn keeps what a receiver knows of sources.
func (o *Outlet) learn(all []wire.LowWater) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, m := range all {
		o.known.note(m)
	}
}
