package fieldprune

// This file covers pruning in Parquet taps, which skip the columns that no later step reads. A Gate is the switch for
// pruning: it starts open, and is closed for good when something needs complete lines.
//
// A Parquet tap converts rows to lines of JSON text, and its positions are byte offsets in that text. Pruning changes
// the offsets, so each time a run reads a file it must prune the same rows, even after the Gate has been closed. The
// Gate therefore records, for each file, the offset up to which the text is pruned.

// MaxNumberedLines is the most lines that a pruned block may have. Error messages identify a pruned line by its number,
// so a filter that drops lines passes on the numbers of the rest. They travel as a bitmap in a header of limited size.
const MaxNumberedLines = 9 << 10

// prunedRangeStepBytes is how far Extend extends a file's pruned range at a time.
const prunedRangeStepBytes = 64 << 10

// Columns selects the Parquet columns that a tap must decode while Gate is open. The zero value selects all columns.
type Columns struct {
	Gate   *Gate
	Fields []string
	// Merges means that a jq step may merge objects that are nested in Fields. The member order of the result then depends
	// on the entire line.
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

// Lasts reports whether pruning persists after the gate has closed, which is the case once any Parquet file has a
// pruned range. Such a file may be read again, so pruned blocks can appear even after Gate.Wait has seen the last one
// in flight acked.
func (g *Gate) Lasts() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.prunedUntil) > 0
}
