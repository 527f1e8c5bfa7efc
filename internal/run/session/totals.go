package session

import (
	"cmp"
	"errors"
	"os"
	"slices"

	"weir/internal/assemble"
	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/internal/exitcode"
	"weir/internal/plan"
	"weir/internal/runmonitor"
	"weir/internal/state/upsertcheck"
	"weir/node/api"
	"weir/stream"
)

// beginTotals warns if earlier runs have not noted their totals, as up to release 0.4.0. Then this run cannot be checked.
func (s *Session) beginTotals() error {
	if s.DataDir == "" {
		return nil
	}
	_, unknown := os.Lstat(upsertcheck.Dir(s.DataDir))
	for _, name := range s.Plan.Roles() {
		u := s.Plan.UpsertInputs(name)
		if u.Totals == nil {
			continue
		}
		if unknown != nil && s.Dir.Again && u.MayLose {
			s.Verb.Notify("warning: role " + name + " has upsert, and the earlier runs have not noted its rows, " +
				"so a row that this run lacks or counts in part goes unnoticed: to be sure, empty the table and use --from-start")
		}
		if err := os.MkdirAll(upsertcheck.Dir(s.DataDir), 0o700); err != nil {
			return exitcode.Errorf(exitcode.Disk, "--data-dir: %w", err)
		}
	}
	return nil
}

// rowsBefore returns the keys that earlier runs have written to each table of totals, if this run starts over.
func (s *Session) rowsBefore() map[string][]string {
	keys := make(map[string][]string)
	for _, name := range s.Plan.Roles() {
		if s.FromStart && s.DataDir != "" && s.Plan.UpsertInputs(name).Totals != nil {
			rows, _ := assemble.UpsertedRows(s.Plan, name, s.DataDir)
			keys[name] = rows.UnreportedKeys()
		}
	}
	return keys
}

// settleTotals returns an error if a complete run has left rows in a table that its totals no longer have.
func (s *Session) settleTotals(st api.Status) (first error) {
	for _, name := range s.Plan.Roles() {
		u := s.Plan.UpsertInputs(name)
		if s.DataDir == "" || u.Totals == nil {
			continue
		}
		rows, _ := assemble.UpsertedRows(s.Plan, name, s.DataDir)
		stale, err := rows.FinishRun(s.wholeResults(u, st))
		place := kinds.DescribeDestination(s.Plan.File().Roles[name].Sink)
		switch {
		case errors.Is(err, upsertcheck.ErrTooManyRows):
			s.sayShort("warning: " + place + " is not checked for stale rows, since " + upsertcheck.ErrTooManyRows.Error())
		case err != nil:
			return err
		case len(stale) > 0:
			slices.Sort(stale)
			first = cmp.Or(first, exitcode.Errorf(exitcode.Config, "role %s: %s has rows that the new totals lack, since upsert deletes none: %s; "+
				"delete these rows, and start over with --from-start", name, place, connector.FormatNames(stale)))
		}
		if left := rows.MissingKeys(s.earlierRows[name]); len(left) > 0 && err == nil {
			s.sayShort("warning: " + place + " keeps rows from before --from-start that the new totals lack, since upsert deletes none: " + connector.FormatNames(left))
		}
	}
	return first
}

// wholeResults returns the argument of upsertcheck.RowLog.FinishRun.
func (s *Session) wholeResults(u plan.UpsertInputs, st api.Status) map[uint64]bool {
	whole := make(map[uint64]bool)
	if _, part := upsertcheck.FindPartialInput(upsertcheck.Dir(s.DataDir), u.Repeaters); part {
		return whole
	}
	for _, role := range u.Totals {
		parts := slices.DeleteFunc(slices.Clone(runmonitor.PipelineOf(st, s.Name).Taps), func(t api.Tap) bool { return t.Role != role })
		fed := slices.ContainsFunc(st.Edges, func(e api.Edge) bool { return e.To == role && e.RecordsTotal > 0 })
		for _, t := range parts {
			whole[stream.SourceID(s.Name, role, t.Partition)] = t.Read > 0 || fed && len(parts) == 1
		}
	}
	return whole
}
