package assemble

import (
	"path/filepath"

	"weir/internal/connector/kinds"
	"weir/internal/plan"
	"weir/internal/plan/rerun"
	"weir/internal/state/upsertcheck"
	"weir/stream"
)

// runDir returns the data directory that all nodes of a `weir run` or `weir up` share, or "" if there is none. `weir run`
// passes it in b.RunDir. The nodes of `weir up` (LocalProcesses) know only their own DataDir, which is a subdirectory of
// it.
func (b *roleBuilder) runDir() string {
	if b.plan.RunMode().Place == plan.LocalProcesses && b.DataDir != "" {
		return filepath.Dir(b.DataDir)
	}
	return b.RunDir
}

// withInputSampling wraps a tap so that it stores a sample of its lines, if the plan requires that.
//
// A sink with `upsert` overwrites the totals (the result rows of an aggregate) that an earlier run has written. If the
// tap starts over in every run, as stdin does, the new totals are correct only if it delivers the entire input again.
// Package upsertcheck verifies that by checking that the lines sampled in earlier runs arrive again.
func (b *roleBuilder) withInputSampling(tap stream.Tap) stream.Tap {
	if b.runDir() == "" || !rerun.NeedsInputSample(b.plan, b.name) {
		return tap
	}
	return upsertcheck.WrapTap(tap, upsertcheck.Dir(b.runDir()), b.name, string(b.Node))
}

// withRowTracking wraps a sink that upserts totals so that it records the keys of its rows. An upsert never deletes a
// row, so a row that a later result lacks stays in the table and looks current. At the end of a run, weir finds such rows
// by comparing the keys with those of earlier runs.
func (b *roleBuilder) withRowTracking(sink stream.Sink) stream.Sink {
	inputs := rerun.UpsertInputsOf(b.plan, b.name)
	// That comparison is not made for runs that a schedule starts, which Schedule.Reads reports. Warn instead, if a later
	// result may lack a row of an earlier one (MayLose).
	if inputs.MayLose && b.plan.File().Pipeline.Schedule.Reads() {
		b.connectorEnv().Log.Warn("upsert never deletes rows: if the totals of a later run lack one, as when a filter drops it, the old row stays",
			"role", b.name, "remedy", "let all rows through, and filter in the query")
	}
	// Totals is nil if the sink upserts no totals. An update that has started over needs the rows in any case.
	isRequested := b.plan.Traits(b.name).Sink.Upserts && upsertcheck.AreRowsRequested(upsertcheck.Dir(b.runDir()), b.name)
	if b.runDir() == "" || inputs.Totals == nil && !isRequested {
		return sink
	}
	rowLog, keyOf := UpsertedRows(b.plan, b.name, b.runDir())
	// Repeaters names the taps that start over in every run, and whose input withInputSampling therefore samples.
	return rowLog.WrapSink(sink, keyOf, inputs.Repeaters)
}

// UpsertedRows returns the location in the run's data directory where an upsert sink records its rows, and the function
// that extracts the key of a row.
func UpsertedRows(p *plan.Plan, sink, runDir string) (upsertcheck.RowLog, upsertcheck.KeyFunc) {
	table, keyOf := kinds.UpsertKeyFunc(p.File().Roles[sink].Sink)
	return upsertcheck.RowLog{Dir: upsertcheck.Dir(runDir), Role: sink, Table: table}, keyOf
}
