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

// misfits returns an error while the data dir has dead letters of rows that do not fit columns which a sink has guessed. Such rows are
// valid, so the output is not complete.
func (s *Session) misfits(p api.Pipeline) error {
	for _, d := range p.Dead {
		sink := s.Plan.File().Roles[d.Role].Sink
		if s.DataDir == "" || d.Letters == 0 || !kinds.SinkTraits(sink).ReadsJSON {
			continue
		}
		count, reason, err := s.countMisfits(d.Role)
		if err != nil {
			return fmt.Errorf("read the dead letters: %w", err)
		}
		if count > 0 {
			what, _, _ := strings.Cut(reason, connector.InferredSchemaPhrase)
			rest, _, _ := strings.Cut(reason[len(what):], ": ")
			return exitcode.Errorf(exitcode.Data, "role %s has %s that did not fit the columns which weir guessed (%s%s): %s",
				d.Role, api.Plural(count, "dead letter"), what, rest, misfitRemedy(sink))
		}
	}
	return nil
}

// countMisfits returns the number of such letters of a role, and the reason of one.
func (s *Session) countMisfits(role string) (count int, reason string, _ error) {
	shelf, err := datadir.OpenDeadLetters(s.DataDir)
	if errors.Is(err, datadir.ErrNoDeadLetters) {
		return 0, "", nil
	}
	if err != nil {
		return 0, "", err
	}
	defer shelf.Close()
	all, err := shelf.List(api.Pick{Name: s.Name + "/" + role})
	for _, l := range all.Letters {
		if strings.Contains(l.Reason, connector.InferredSchemaPhrase) {
			count++
			reason = l.Reason
		}
	}
	return count, reason, err
}

// misfitRemedy says how such letters get into the output. Only a single Parquet file takes on other columns.
func misfitRemedy(sink *kinds.Sink) string {
	t := kinds.SinkTraits(sink)
	key := kinds.ColumnDeclarationKey(sink)
	name := "list all columns under " + key + " on the sink, and "
	switch {
	case key == "":
		return "run again with --replay-dead"
	case t.Stdout, key == "columns" && t.File != "" && t.Shown == t.File && !t.Rotates:
		return name + "run again with --replay-dead"
	case t.Objects != "":
		return name + "run again with --replay-dead and a new prefix, since written objects keep their columns"
	}
	return name + "run --from-start, which deletes the output; or keep that, give the sink a new name, and replay the letters"
}
