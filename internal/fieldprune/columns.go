package fieldprune

// This file covers pruning in Parquet taps, which skip the columns that no later step reads.
//
// A Parquet tap converts rows to lines of JSON text, and its positions are byte offsets in that text. Pruning changes
// the offsets, so each time a run reads a file it must prune the same rows, even after the Gate has been closed to stop
// pruning. The Gate therefore records, for each file, the offset up to which the text is pruned.

// MaxNumberedLines is the most lines that a block may have if a filter is to pass on the original line numbers of any
// subset of them. The numbers travel as a bitmap in a header of limited size.
const MaxNumberedLines = 9 << 10

// extendBytes is how far Extend extends a file's pruned range at a time.
const extendBytes = 64 << 10

// Columns selects the Parquet columns that a tap must decode while Gate is open. The zero value selects all columns.
type Columns struct {
	Gate   *Gate
	Fields []string
	// Merges means that a step may merge objects among Fields. The member order of the result then depends on the
	// entire line.
	Merges bool
}

// Extend returns the offset in a file's text before which rows are pruned. While the gate is open, it first
// extends that range, if necessary, so that it ends after the given offset.
func (g *Gate) Extend(file string, offset int64) int64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.closed && offset >= g.prunedUntil[file] {
		g.prunedUntil[file] = offset + extendBytes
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
// pruned range. Pruned blocks can then appear even after Wait has returned, because the file may be read again.
func (g *Gate) Lasts() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.prunedUntil) > 0
}
