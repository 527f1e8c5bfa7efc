package session

import (
	"errors"
	"fmt"
	"strings"

	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/internal/exitcode"
	"weir/internal/run/datadir"
	"weir/node/api"
)

// checkSchemaMismatches returns an error as long as the data directory has dead letters for rows that did not match
// the columns which a sink inferred from its first rows. Such rows are valid data, so the output is incomplete and the
// run must not report success.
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
		if count > 0 {
			// Shorten the reason: keep it up to the first colon after the phrase that marks a schema mismatch.
			head, _, _ := strings.Cut(reason, connector.InferredSchemaPhrase)
			rest, _, _ := strings.Cut(reason[len(head):], ": ")
			return exitcode.Errorf(exitcode.Data, "role %s has %s that did not fit the columns which weir guessed (%s%s): %s",
				d.Role, api.Plural(count, "dead letter"), head, rest, schemaMismatchRemedy(sink))
		}
	}
	return nil
}

// countSchemaMismatches returns how many of a role's dead letters are schema mismatches, and the reason of one of them.
func (s *Session) countSchemaMismatches(role string) (count int, reason string, _ error) {
	store, err := datadir.OpenDeadLetters(s.DataDir)
	if errors.Is(err, datadir.ErrNoDeadLetters) {
		return 0, "", nil
	}
	if err != nil {
		return 0, "", err
	}
	defer store.Close()
	all, err := store.List(api.Pick{Name: s.Name + "/" + role})
	for _, l := range all.Letters {
		if strings.Contains(l.Reason, connector.InferredSchemaPhrase) {
			count++
			reason = l.Reason
		}
	}
	return count, reason, err
}

// schemaMismatchRemedy tells the user how to get such rows into the output. Of the file outputs, only a single Parquet
// file can change its columns afterwards.
func schemaMismatchRemedy(sink *kinds.Sink) string {
	t := kinds.SinkTraits(sink)
	key := kinds.ColumnDeclarationKey(sink)
	prefix := "list all columns under " + key + " on the sink, and "
	switch {
	case key == "":
		return "run again with --replay-dead"
	// Shown is the destination as displayed to the user. It equals File if the sink writes exactly that one file.
	case t.Stdout, key == "columns" && t.File != "" && t.Shown == t.File && !t.Rotates:
		return prefix + "run again with --replay-dead"
	case t.Objects != "": // The sink writes to an object store.
		return prefix + "run again with --replay-dead and a new prefix, since written objects keep their columns"
	}
	return prefix + "run --from-start, which deletes the output; or keep that, give the sink a new name, and replay the letters"
}
