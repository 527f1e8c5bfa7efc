package plan

// This file chooses the columns to which a data directory prunes CSV or Parquet. See fieldprune.StoredColumns.

import (
	"slices"

	"weir/internal/base/fileformat"
	"weir/internal/record/fieldprune"
)

// ChooseColumns returns what a run in a data directory must store, or nil if it prunes nothing. previous is what the last run
// has stored, and isUsed says whether there was one. If obstacle is set, the run cannot continue.
func (p *Plan) ChooseColumns(previous *fieldprune.StoredColumns, isUsed, inFlight bool) (_ *fieldprune.StoredColumns, obstacle string) {
	needed := p.neededColumns()
	isBound := inFlight || previous != nil && !previous.IsCSV // No position of CSV depends on the columns.
	switch {
	case !isUsed, !isBound && needed != nil && needed.IsCSV:
		return needed, ""
	case !isBound, previous == nil:
		return nil, ""
	}
	next := *previous
	next.IsWidened = previous.IsWidened || !previous.Covers(needed)
	isShared := func(name string) bool { return p.role(name).readsLocalFiles() && p.role(name).Shared }
	if inFlight && next.IsWidened != previous.IsWidened {
		obstacle = "the records in flight have only the columns that the earlier file reads, and this one needs more: " +
			"run the earlier file until it ends"
	} else if !next.IsCSV && slices.ContainsFunc(p.names, isShared) {
		obstacle = "its positions in Parquet count only the columns that were read, which a shared tap cannot continue: remove shared"
	}
	return &next, obstacle
}

func (r *roleInfo) readsLocalFiles() bool { return r.readsFiles() && len(r.tapTraits.Objects) == 0 }

// neededColumns returns the columns to which a new data directory would prune, or nil. There are none in these cases:
//
//   - The pipeline has several taps of files, since the columns apply to all of them.
//   - Each file has its own output. Only the tap's checksums then say which to redo, and those of widened rows miss some columns.
//   - The rows may lack line numbers, by which a step finds them again.
//   - A program or an endpoint gets the lines. Its calls are too costly to start over if an edit needs another column.
func (p *Plan) neededColumns() *fieldprune.StoredColumns {
	taps := slices.DeleteFunc(slices.Clone(p.names), func(name string) bool { return !p.role(name).readsFiles() })
	if !p.runMode.Prune || !p.runMode.DataDir || len(taps) != 1 || len(p.PerInputTaps()) > 0 {
		return nil
	}
	name := taps[0]
	r, chain := p.role(name), p.columnChain(name)
	hasRows := r.readsLocalFiles() && !r.tapTraits.Endless && (r.Tap.CSV || r.readsOnly(fileformat.Parquet))
	isNumbered := !r.Origin && !r.Shared && r.Block == 0 && !p.TapConfig(name, r.Records).NamesFiles
	makesCalls := func(r *roleInfo) bool { return r.kind == KindProgram || r.kind == KindEndpoint }
	if chain.Last == "" || !hasRows || !isNumbered || p.anyRole(p.index.Downstream(p.isRecordSource, name), makesCalls) {
		return nil
	}
	return &fieldprune.StoredColumns{Fields: slices.Compact(slices.Sorted(slices.Values(chain.Fields))), Merges: chain.Merges, IsCSV: r.Tap.CSV}
}

// WithColumns returns a plan with RunMode.Columns set.
func (p *Plan) WithColumns(columns *fieldprune.StoredColumns) *Plan {
	if columns == p.runMode.Columns {
		return p
	}
	mode := p.runMode
	mode.Columns = columns
	return buildPlan(p.file, mode)
}

// storedChain returns the chain by which a tap prunes CSV or Parquet to the stored columns. If the rows are widened again, it
// ends at the tap.
func (p *Plan) storedChain(name string, isCSV bool) PruningChain {
	stored := p.runMode.Columns
	if stored.IsCSV != isCSV || !p.role(name).readsLocalFiles() || stored.IsWidened && isCSV {
		return PruningChain{}
	}
	c := PruningChain{pruningRole: name, Fields: stored.Fields, Merges: stored.Merges, Last: name}
	if !stored.IsWidened {
		c.Last = p.columnChain(name).Last
	}
	return c
}

// TapWithStoredColumns returns the tap that emits rows with only the stored columns, or "".
func (p *Plan) TapWithStoredColumns() string {
	i := slices.IndexFunc(p.names, func(name string) bool { return p.role(name).readsLocalFiles() })
	if stored := p.runMode.Columns; i < 0 || stored == nil || stored.IsWidened {
		return ""
	}
	return p.names[i]
}
