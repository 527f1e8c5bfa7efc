package fieldprune

// This file covers pruning in Parquet taps. To prune is to leave out the fields, here the columns, that no later step
// reads. A Gate is the switch for pruning. While it is open, taps prune. It starts open, and is closed for good as soon
// as complete lines are needed, for example because an edge was added to the pipeline.
//
// A Parquet tap converts rows to lines of JSON text, and its positions are byte offsets in that text. Pruning changes
// the offsets, so each time a run reads a file it must prune the same rows, even after the Gate has been closed. The
// Gate therefore records each file's pruned range, which runs from the start of its text to the offset prunedUntil.

// MaxNumberedLines is the most lines that a pruned block may have. An error message cannot quote a pruned line in full,
// so it gives the line's number in the input instead. To keep those numbers known, a step that drops lines lists the
// remaining ones in a record header, as a bitmap. The limit ensures that this bitmap fits into the header.
const MaxNumberedLines = 9 << 10

// prunedRangeStepBytes is how far Extend extends a file's pruned range at a time.
const prunedRangeStepBytes = 64 << 10

// Columns selects the Parquet columns that a tap must decode while Gate is open. The zero value selects all columns.
type Columns struct {
	Gate   *Gate
	Fields []string
	// Merges is set if a jq step may merge objects that are nested in Fields. The order of the members in the merged object
	// then depends on the entire line, so no column is pruned unless all of Fields are scalars.
	Merges bool
}

// Extend returns the offset in a file's text before which rows are pruned. While the gate is open, it first
// extends that range, if necessary, so that it ends after the given offset.
func (g *Gate) Extend(file string, offset int64) int64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.closed && offset >= g.prunedUntil[file] {
		g.prunedUntil[file] = offset + prunedRangeStepBytes
	}
	return g.prunedUntil[file]
}

// Covers reports whether a file's text may be pruned at an offset that has already been read.
func (g *Gate) Covers(file string, offset int64) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return offset < g.prunedUntil[file]
}

// Lasts reports whether pruning outlasts the gate, so that taps may emit pruned blocks even after it has closed. That is
// the case if it is fixed, and once any Parquet file has a pruned range, because the file may be read again. A caller that
// needs complete lines then cannot simply close the gate and wait until the pruned blocks in flight are acked.
func (g *Gate) Lasts() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if stored := g.Stored(); stored != nil {
		return !stored.IsWidened
	}
	return len(g.prunedUntil) > 0
}
