package fieldprune

// The positions of a Parquet tap count the bytes of its lines, so each reading of a file in a run must prune the same rows, even after the
// gate has closed. The gate therefore remembers up to which offset the text of each file is pruned.

// MaxNumberedLines is how many lines a block may have for a filter to pass on the numbers of any of them.
const MaxNumberedLines = 9 << 10

// stretchBytes is how much text is decided at once.
const stretchBytes = 64 << 10

// Columns says which columns of Parquet a tap must decode while a gate is open. With the zero value, it decodes all.
type Columns struct {
	Gate   *Gate
	Fields []string
	// Merges says that a step may merge objects among Fields. The order of the result's members then depends on the whole line.
	Merges bool
}

// Extend returns the offset in the text of a file before which rows are pruned. While the gate is open, that is beyond the given one.
func (g *Gate) Extend(file string, offset int64) int64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.closed && offset >= g.ends[file] {
		g.ends[file] = offset + stretchBytes
	}
	return g.ends[file]
}

// Covers reports whether the text of a file may be pruned at an offset that was read.
func (g *Gate) Covers(file string, offset int64) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return offset < g.ends[file]
}

// Lasts reports whether pruned blocks can come even after Wait, because a file may be read again.
func (g *Gate) Lasts() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.ends) > 0
}
