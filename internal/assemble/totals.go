package assemble

import (
	"path/filepath"

	"weir/internal/connector/kinds"
	"weir/internal/plan"
	"weir/internal/state/upsertcheck"
	"weir/stream"
)

// runDir returns the data directory of weir run or weir up, which all nodes of the run share; "": there is none.
func (b *builder) runDir() string {
	if b.plan.RunMode().Place == plan.LocalProcesses && b.DataDir != "" {
		return filepath.Dir(b.DataDir)
	}
	return b.RunDir
}

// sampled has a tap keep a sample of its lines, if the totals in a table depend on getting them again.
func (b *builder) sampled(tap stream.Tap) stream.Tap {
	if b.runDir() == "" || !b.plan.NeedsInputSample(b.name) {
		return tap
	}
	return totals.WrapTap(tap, totals.Dir(b.runDir()), b.name, string(b.Node))
}

// noted has a sink note its rows, if these are totals in a table with upsert. Only the end of a run can check them.
func (b *builder) noted(sink stream.Sink) stream.Sink {
	u := b.plan.UpsertInputs(b.name)
	if u.MayLose && b.plan.File().Pipeline.Schedule.Reads() {
		b.where().Log.Warn("upsert deletes no row: if the totals of a later run lack one, as when a filter drops it, the old row stays",
			"role", b.name, "remedy", "let all rows through, and filter in the query")
	}
	if b.runDir() == "" || u.Totals == nil {
		return sink
	}
	rows, keyOf := UpsertedRows(b.plan, b.name, b.runDir())
	return rows.WrapSink(sink, keyOf, u.Repeaters)
}

// UpsertedRows returns where a sink with upsert notes its rows in the data directory of a run.
func UpsertedRows(p *plan.Plan, sink, runDir string) (totals.RowLog, totals.KeyFunc) {
	table, keyOf := kinds.UpsertKeyFunc(p.File().Roles[sink].Sink)
	return totals.RowLog{Dir: totals.Dir(runDir), Role: sink, Table: table}, keyOf
}
