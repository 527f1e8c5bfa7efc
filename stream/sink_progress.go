package stream

// trackHighestSeqs is called with each batch that is about to go to a sink. For each generation of a source, it records
// the highest sequence number that the sink has been given. Inlet.Ahead needs these numbers after a run has been halted,
// so they are stored with the inlet's state for halting. The caller must hold in.mu.
func (in *Inlet) trackHighestSeqs(b *Batch) {
	haltState := &in.halt
	if haltState.highestSeqs == nil || len(haltState.highestSeqs) >= maxTrackedSources { // start afresh at the limit, to bound the map's size
		haltState.highestSeqs = make(map[generationID]uint64)
	}
	for i := 0; i < b.Len(); {
		first := &b.Records[i].ID
		gen := generationID{first.Source, first.Gen}
		seq := haltState.highestSeqs[gen]
		for ; i < b.Len() && b.Records[i].ID.Gen == first.Gen; i++ {
			seq = max(seq, b.Records[i].ID.Seq)
		}
		haltState.highestSeqs[gen] = seq
	}
}

// Ahead reports whether the role's sink may have stored a result for a record that the tap would read again after a
// restart. A tap resumes from its low-water mark, so that is any record at or above the mark.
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
