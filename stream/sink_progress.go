package stream

// trackHighestSeqs is called with each batch that is about to go to a sink. For each generation of a source, it records
// the highest sequence number that the sink has been given. Inlet.Ahead compares these numbers with the low-water
// marks, from which a tap resumes after a restart. The caller must hold in.mu.
func (in *Inlet) trackHighestSeqs(b *Batch) {
	h := &in.halt // the state for halting a run; the numbers are needed after a halt, so they are stored there
	if h.highestSeqs == nil || len(h.highestSeqs) >= maxTrackedSources {
		h.highestSeqs = make(map[generationID]uint64)
	}
	for i := 0; i < b.Len(); {
		first := &b.Records[i].ID
		gen := generationID{first.Source, first.Gen}
		seq := h.highestSeqs[gen]
		for ; i < b.Len() && b.Records[i].ID.Gen == first.Gen; i++ {
			seq = max(seq, b.Records[i].ID.Seq)
		}
		h.highestSeqs[gen] = seq
	}
}

// Ahead reports whether the role's sink is ahead of its tap's checkpoint: it may have stored a result for a record that
// the tap would read again after a restart.
func (in *Inlet) Ahead() bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	marks := in.marks       // the low-water mark of each generation
	if in.assembly != nil { // a merge or an ordered role tracks its own marks
		marks = in.assembly.lowWater
	}
	for gen, seq := range in.halt.highestSeqs {
		if seq >= marks.firstUnacked(gen) {
			return true
		}
	}
	return false
}
