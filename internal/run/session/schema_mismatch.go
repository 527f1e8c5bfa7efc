package session

import (
	"fmt"
	"strings"

	"weir/internal/connector/kinds"
	"weir/internal/failure/exitcode"
	"weir/internal/failure/reasoncode"
	"weir/internal/run/datadir"
	"weir/node/api"
)

// checkSchemaMismatches fails a run whose output lacks rows because a sink guessed its columns wrong. A sink that is not
// given its columns infers them from its first rows, and a later row that does not fit becomes a dead letter. Such rows are
// valid data, so no run may report success while the data directory still has those dead letters.
func (s *Session) checkSchemaMismatches(p api.Pipeline) error {
	for _, d := range p.Dead { // Dead has the dead letter count of each role.
		sink := s.Plan.File().Roles[d.Role].Sink
		// Only a sink that parses its lines as JSON can infer columns.
		if s.DataDir == "" || d.Letters == 0 || !kinds.SinkTraits(sink).ReadsJSON {
			continue
		}
		count, reason, err := s.countSchemaMismatches(d.Role)
		if err != nil {
			return fmt.Errorf("read the dead letters: %w", err)
		}
		if count > 0 && sink.InputTypes {
			return exitcode.Errorf(exitcode.Data, "role %s has %s that did not fit its columns (%s): %s",
				d.Role, api.Plural(count, "dead letter"), reason[:max(0, strings.LastIndex(reason, ": "))], schemaMismatchRemedy(sink))
		}
		if count > 0 {
			// Shorten the reason: keep it up to the first colon after the phrase that marks a schema mismatch.
			beforePhrase, _, _ := strings.Cut(reason, reasoncode.InferredSchemaPhrase)
			fromPhrase, _, _ := strings.Cut(reason[len(beforePhrase):], ": ")
			return exitcode.Errorf(exitcode.Data, "role %s has %s that did not fit the columns which weir guessed (%s%s): %s",
				d.Role, api.Plural(count, "dead letter"), beforePhrase, fromPhrase, schemaMismatchRemedy(sink))
		}
	}
	return nil
}

// countSchemaMismatches returns how many of a role's dead letters are schema mismatches, and the reason of one of them.
func (s *Session) countSchemaMismatches(role string) (count int, reason string, err error) {
	err = withDeadLetters(s.DataDir, func(store *datadir.DeadLetters) error {
		all, err := store.List(api.Pick{Name: s.Name + "/" + role})
		keptAt := s.Dir.LettersKeptAt() // Older dead letters belong to the output that --from-start has replaced.
		for _, l := range all.Letters {
			if l.TimeMS >= keptAt.UnixMilli() && reasoncode.OfDeadLetter(l.Reason) == reasoncode.InferredSchema {
				count++
				reason = l.Reason
			}
		}
		return err
	})
	return count, reason, err
}

// schemaMismatchRemedy tells the user how to get such rows into the output. Usually the user must declare the columns, and
// then replay the dead letters. That is not enough for files that are already written, because they keep their columns. The
// exception is a sink that writes a single Parquet file.
func schemaMismatchRemedy(sink *kinds.Sink) string {
	traits := kinds.SinkTraits(sink)
	// columnsKey is the key of the pipeline file that declares the columns: "header" for CSV, "columns" for Parquet, or "" if
	// the sink does not infer any.
	columnsKey := kinds.ColumnDeclarationKey(sink)
	prefix := "list all columns under " + columnsKey + " on the sink, and "
	if sink.InputTypes {
		prefix = "set the type of that field under columns on the sink, and "
	}
	switch {
	case columnsKey == "":
		return "run again with --replay-dead"
	// The sink writes a single file if it does not rotate, and if the destination that it displays to the user (Shown) is
	// exactly its File.
	case traits.Stdout, traits.PerInput, columnsKey == "columns" && traits.File != "" && traits.Shown == traits.File && !traits.Rotates:
		return prefix + "run again with --replay-dead"
	case traits.Objects != "": // The sink writes to an object store.
		return prefix + "run again with --replay-dead and a new prefix, since written objects keep their columns"
	}
	return prefix + "run --from-start, which deletes the output; or keep that, give the sink a new name, and replay the dead letters"
}
