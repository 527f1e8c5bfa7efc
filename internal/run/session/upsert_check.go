package session

import (
	"cmp"
	"errors"
	"os"
	"slices"

	"weir/internal/assemble"
	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/internal/failure/exitcode"
	"weir/internal/plan/rerun"
	"weir/internal/run/runmonitor"
	"weir/internal/state/upsertcheck"
	"weir/node/api"
	"weir/stream"
)

// prepareUpsertCheck prepares the detection of stale rows in tables that receive totals through a sink with `upsert`.
// Totals are the rows that an aggregate or another whole-input role computes from all its input.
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
		inputs := rerun.UpsertInputsOf(s.Plan, name)
		if inputs.Totals == nil {
			continue
		}
		if statErr != nil && s.Dir.Again && inputs.MayLose {
			s.Verb.Notify("warning: role " + name + " has upsert, and the earlier runs have not recorded its rows, " +
				"so a row that this run lacks or counts in part goes unnoticed: to be sure, empty the table and use --from-start")
		}
		if err := os.MkdirAll(upsertcheck.Dir(s.DataDir), 0o700); err != nil {
			return exitcode.Errorf(exitcode.Disk, "--data-dir: %w", err)
		}
	}
	return nil
}

// rowKeysBeforeReset returns, for each sink that upserts totals, the row keys that earlier runs have written. A reset
// deletes the record of those keys.
func (s *Session) rowKeysBeforeReset() map[string][]string {
	keys := make(map[string][]string)
	for _, name := range s.Plan.Roles() {
		if s.DataDir != "" && rerun.UpsertInputsOf(s.Plan, name).Totals != nil {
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
		inputs := rerun.UpsertInputsOf(s.Plan, name)
		if s.DataDir == "" || inputs.Totals == nil {
			continue
		}
		rows, _ := assemble.UpsertedRows(s.Plan, name, s.DataDir)
		stale, err := rows.FinishRun(s.fullInputSources(inputs, st))
		table := kinds.DescribeDestination(s.Plan.File().Roles[name].Sink)
		switch {
		case errors.Is(err, upsertcheck.ErrTooManyRows):
			s.notifyRelative("warning: " + table + " is not checked for stale rows, since " + upsertcheck.ErrTooManyRows.Error())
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

// fullInputSources returns the source IDs of the totals that cover all input. Only those can show that a row is stale.
// Each partition of a whole-input role has its own totals, and its own source ID.
//
// The value for an ID is true if this run has certainly computed those totals anew, even if they have no rows. If it is
// false, the totals count as new only if the run has written at least one of their rows.
func (s *Session) fullInputSources(inputs rerun.UpsertInputs, st api.Status) map[uint64]bool {
	sources := make(map[uint64]bool)
	if _, partial := upsertcheck.FindPartialInput(upsertcheck.Dir(s.DataDir), inputs.Repeaters); partial {
		return sources
	}
	for _, role := range inputs.Totals {
		// The status lists the partitions of whole-input roles under Taps, since records originate there too.
		partitions := slices.DeleteFunc(slices.Clone(runmonitor.PipelineOf(st, s.Name).Taps), func(t api.Tap) bool { return t.Role != role })
		gotInput := slices.ContainsFunc(st.Edges, func(e api.Edge) bool { return e.To == role && e.RecordsTotal > 0 })
		for _, t := range partitions {
			// The totals are new if the partition has emitted records, or if the role got input and has no other partition to which
			// it could have gone.
			sources[stream.SourceID(s.Name, role, t.Partition)] = t.Read > 0 || gotInput && len(partitions) == 1
		}
	}
	return sources
}
