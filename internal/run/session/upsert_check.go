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

// prepareUpsertCheck prepares the detection of stale rows in tables that receive totals by `upsert`. Totals are the
// results of an aggregate or another whole-input role.
//
// An upsert never deletes. If a later run has no total for some key, the old row stays in the table and looks current.
// So each run records the keys of its rows in the data directory, and checkStaleRows compares them at the end. Releases
// up to 0.4.0 recorded no keys. After such a run the check is impossible, and prepareUpsertCheck prints a warning.
func (s *Session) prepareUpsertCheck() error {
	if s.DataDir == "" {
		return nil
	}
	_, statErr := os.Lstat(upsertcheck.Dir(s.DataDir))
	for _, name := range s.Plan.Roles() {
		u := s.Plan.UpsertInputs(name)
		if u.Totals == nil { // Totals lists the roles whose totals this role upserts. It is nil for any other role.
			continue
		}
		// Warn if an earlier run has used the directory (Again) without recording keys, and if a later result may lack a
		// row that an earlier one had (MayLose).
		if statErr != nil && s.Dir.Again && u.MayLose {
			s.Verb.Notify("warning: role " + name + " has upsert, and the earlier runs have not noted its rows, " + // Verb is the running subcommand, and Notify prints a message to its user.
				"so a row that this run lacks or counts in part goes unnoticed: to be sure, empty the table and use --from-start")
		}
		if err := os.MkdirAll(upsertcheck.Dir(s.DataDir), 0o700); err != nil {
			return exitcode.Errorf(exitcode.Disk, "--data-dir: %w", err)
		}
	}
	return nil
}

// rowKeysBeforeReset returns, for each sink that upserts totals, the row keys that earlier runs have written. It
// returns none unless this run has --from-start, which is about to delete the record of those keys.
func (s *Session) rowKeysBeforeReset() map[string][]string {
	keys := make(map[string][]string)
	for _, name := range s.Plan.Roles() {
		if s.FromStart && s.DataDir != "" && s.Plan.UpsertInputs(name).Totals != nil {
			rows, _ := assemble.UpsertedRows(s.Plan, name, s.DataDir)
			keys[name] = rows.NonStaleKeys()
		}
	}
	return keys
}

// checkStaleRows is called after a complete run. It returns an error if a table still has rows for keys that are no
// longer in the totals.
func (s *Session) checkStaleRows(st api.Status) (firstErr error) {
	for _, name := range s.Plan.Roles() {
		u := s.Plan.UpsertInputs(name)
		if s.DataDir == "" || u.Totals == nil {
			continue
		}
		rows, _ := assemble.UpsertedRows(s.Plan, name, s.DataDir)
		stale, err := rows.FinishRun(s.completeSources(u, st))
		table := kinds.DescribeDestination(s.Plan.File().Roles[name].Sink)
		switch {
		case errors.Is(err, upsertcheck.ErrTooManyRows):
			s.notifyRelative("warning: " + table + " is not checked for stale rows, since " + upsertcheck.ErrTooManyRows.Error()) // notifyRelative prints a message with its paths made relative.
		case err != nil:
			return err
		case len(stale) > 0:
			slices.Sort(stale)
			firstErr = cmp.Or(firstErr, exitcode.Errorf(exitcode.Config, "role %s: %s has rows that the new totals lack, since upsert deletes none: %s; "+
				"delete these rows, and start over with --from-start", name, table, connector.FormatNames(stale)))
		}
		if leftover := rows.UnwrittenKeys(s.prevRowKeys[name]); len(leftover) > 0 && err == nil {
			s.notifyRelative("warning: " + table + " keeps rows from before --from-start that the new totals lack, since upsert deletes none: " +
				connector.FormatNames(leftover))
		}
	}
	return firstErr
}

// completeSources tells the stale-row check which results it may compare with the table. Each partition of an aggregate
// or whole-input role is the source of one result. The map has the source IDs of those whose results cover all input.
// A value is true if this run certainly produced such a result, even an empty one.
func (s *Session) completeSources(u plan.UpsertInputs, st api.Status) map[uint64]bool {
	complete := make(map[uint64]bool)
	// Repeaters are the taps that must deliver their entire input again. If one has not, no result covers all input.
	if _, partial := upsertcheck.FindPartialInput(upsertcheck.Dir(s.DataDir), u.Repeaters); partial {
		return complete
	}
	for _, role := range u.Totals {
		// The status lists the partitions of whole-input roles under Taps, since records originate there too.
		partitions := slices.DeleteFunc(slices.Clone(runmonitor.PipelineOf(st, s.Name).Taps), func(t api.Tap) bool { return t.Role != role })
		gotInput := slices.ContainsFunc(st.Edges, func(e api.Edge) bool { return e.To == role && e.RecordsTotal > 0 })
		for _, t := range partitions {
			complete[stream.SourceID(s.Name, role, t.Partition)] = t.Read > 0 || gotInput && len(partitions) == 1
		}
	}
	return complete
}
