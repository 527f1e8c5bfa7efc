package receive

import "weir/stream/internal/watermark"

// highestSeqs has the highest sequence number that a sink has been given in each generation of a source. Protected by
// Inlet.mu.
type highestSeqs map[watermark.GenerationID]uint64

// add is called with each batch that is about to go to the sink, or to a call that is journaled.
func (h highestSeqs) add(b *handlerBatch) {
	if len(h) >= watermark.MaxSources { // start afresh at the limit, to bound the map's size
		clear(h)
	}
	for i := 0; i < b.Len(); {
		first := &b.Records[i].ID
		gen := watermark.GenerationID{Source: first.Source, Gen: first.Gen}
		seq := h[gen]
		for ; i < b.Len() && b.Records[i].ID.Source == first.Source && b.Records[i].ID.Gen == first.Gen; i++ {
			seq = max(seq, b.Records[i].ID.Seq)
		}
		h[gen] = seq
	}
}

// Ahead reports whether the role's sink or output journal may have stored a result for a record that the tap would read
// again after a restart. A tap resumes from its low-water mark, so that is any record at or above the mark.
func (in *Inlet) Ahead() bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	for gen, seq := range in.sinkSeqs {
		if seq >= in.marks.FirstUnacked(gen) {
			return true
		}
	}
	return false
}
