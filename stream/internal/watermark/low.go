// Package watermark stores what a role knows of each source: how far its records are acked, and how far they are sent.
package watermark

import (
	"slices"

	"weir/stream/internal/dedup"
	"weir/stream/wire"
)

const (
	// MaxSources limits the number of sources whose low-water marks are remembered.
	MaxSources = 4096
	// MaxMarksPerSource limits the generations of one source whose marks are remembered. A new link receives all of these
	// marks, and each takes one of the dedup.MaxGenerations places that a sink's dedup set has for the source. The limit leaves
	// half of them free, so that old marks do not evict a generation whose records are still arriving.
	MaxMarksPerSource = dedup.MaxGenerations / 2
)

// GenerationID identifies a generation of a source, which is one numbering of a tap partition's records. Generations
// are random numbers, and so have no order. Of two generations, the newer one is that whose mark has the higher claim
// number, because that number grows whenever a node claims the partition.
type GenerationID struct{ Source, Gen uint64 }

// Low holds the highest known low-water mark of each generation, by source ID. A low-water mark is the
// sequence number (Next) below which all records of a source are acked end to end. Marks flow downstream from the tap,
// and let sinks, merges and ordered roles discard old state.
//
// For each source, the most recently raised mark comes last. The caller provides locking.
type Low map[uint64][]wire.LowWater

// Raise stores m if it is an advance, and reports whether it is. It is not if its generation already has a mark that is
// at least as high, or if a newer claim has started another generation. If there are too many sources, an arbitrary one
// is evicted, whose next mark will then count as an advance.
func (lw Low) Raise(m wire.LowWater) bool {
	marks, known := lw[m.Source]
	for _, old := range marks {
		if old.Gen == m.Gen && m.Next <= old.Next {
			return false
		}
	}
	if known && marks[len(marks)-1].Gen != m.Gen && m.Claim < marks[len(marks)-1].Claim {
		return false
	}
	if !known && len(lw) >= MaxSources {
		for source := range lw {
			delete(lw, source)
			break
		}
	}
	marks = slices.DeleteFunc(marks, func(old wire.LowWater) bool { return old.Gen == m.Gen })
	if len(marks) == MaxMarksPerSource {
		marks = slices.Delete(marks, 0, 1)
	}
	lw[m.Source] = append(marks, m)
	return true
}

// Find returns the mark of a generation, or nil. The pointer is valid until the next call of Raise.
func (lw Low) Find(id GenerationID) *wire.LowWater {
	marks := lw[id.Source]
	for i := range marks {
		if marks[i].Gen == id.Gen {
			return &marks[i]
		}
	}
	return nil
}

// FirstUnacked returns the sequence number of the first record of a generation that is not known to be acked.
func (lw Low) FirstUnacked(id GenerationID) uint64 {
	if m := lw.Find(id); m != nil {
		return m.Next
	}
	return 0
}

// All iterates over all marks.
func (lw Low) All(yield func(wire.LowWater) bool) {
	for _, marks := range lw {
		for _, m := range marks {
			if !yield(m) {
				return
			}
		}
	}
}

// Latest returns the most recently raised mark of each source.
func (lw Low) Latest() (latest []wire.LowWater) {
	for _, marks := range lw {
		latest = append(latest, marks[len(marks)-1])
	}
	return latest
}
