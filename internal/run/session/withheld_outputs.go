package session

// With {input}, a result without rows never replaces an output that has rows if dead letters explain it. A bad edit would otherwise
// empty the history, and the input may expire before the fix. datadir.Dir.WithheldOutputs lists the outputs in question.

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/connector/fileseries"
	"weir/internal/connector/filetable"
	"weir/internal/failure/exitcode"
	"weir/internal/plan/rerun"
)

// withheldOutputs is empty unless the run has a data directory and a sink with {input}.
func (s *Session) withheldOutputs() ([]filetable.Output, error) {
	if s.DataDir == "" || len(s.Plan.PerInputTaps()) == 0 {
		return nil, nil
	}
	return s.Dir.WithheldOutputs()
}

// settleEmptyResults publishes each withheld result whose input has no dead letter on the way to its sink. It discards the others,
// and returns the locations of their outputs.
func (s *Session) settleEmptyResults() (kept []string, _ error) {
	outputs, err := s.withheldOutputs()
	if outputs = slices.DeleteFunc(outputs, func(out filetable.Output) bool { return !out.AwaitsCheck }); len(outputs) == 0 {
		return nil, err
	}
	letters, err := s.lettersWithInputs()
	if err != nil {
		return nil, err
	}
	var empty, failed []filetable.Output
	for _, tap := range s.Plan.PerInputTaps() {
		for _, sink := range s.Plan.PerInputSinksOf(tap) {
			upstream, hasFailed := s.Plan.Upstream(sink), make(map[string]bool) // by input
			for _, l := range letters {
				if !l.IsSuperseded && (l.role == sink || upstream[l.role]) {
					hasFailed[l.Path] = true
				}
			}
			fitsTemplate := fileseries.Matcher(s.Plan.Traits(sink).Sink.File)
			for _, out := range outputs {
				switch {
				case !fitsTemplate(out.Location):
				case hasFailed[out.Source]:
					failed, kept = append(failed, out), append(kept, out.Location)
				default:
					empty = append(empty, out)
				}
			}
		}
	}
	// A location can fit the templates of two sinks.
	kept = configkey.SortedUnique(kept)
	empty = slices.DeleteFunc(empty, func(out filetable.Output) bool { return containsSorted(kept, out.Location) })
	return kept, cmp.Or(s.Dir.DiscardEmptyResults(failed), s.Dir.PublishEmptyResults(empty))
}

func containsSorted(sorted []string, text string) bool {
	_, found := slices.BinarySearch(sorted, text)
	return found
}

// endWithheldOutputs follows a run whose nodes have stopped. It returns an error if some output keeps its earlier rows.
func (s *Session) endWithheldOutputs() error {
	kept, err := s.settleEmptyResults()
	if err != nil || len(kept) == 0 && !s.skipsFailedInputs {
		return err
	}
	if len(kept) > 0 {
		s.Verb.Warn(s.relativePaths("the earlier rows stay in " + connector.FormatNames(kept) + ", because the input has now yielded " +
			"only dead letters: fix the cause and use --update, or delete the output to accept an empty one"))
	}
	return exitcode.Errorf(exitcode.Data, "not every output was replaced: weir dead list --data-dir %s shows why", s.DataDir)
}

// discardEmptyResults precedes a start over, which drops the dead letters that settleEmptyResults would look for.
func (s *Session) discardEmptyResults() error {
	outputs, _ := s.withheldOutputs() // A start over deletes a table that is damaged.
	return s.Dir.DiscardEmptyResults(outputs)
}

// inputsToRetry returns the sorted inputs whose empty results were discarded, if the run is an update that resumes.
func (s *Session) inputsToRetry(verdict rerun.Verdict) (inputs []string, _ error) {
	if !s.Update || verdict.Action != rerun.Continue {
		return nil, nil
	}
	outputs, err := s.withheldOutputs()
	for _, out := range outputs {
		isAbsent := containsSorted(verdict.KeptInputs, out.Source) || containsSorted(verdict.DroppedInputs, out.Source)
		if !out.AwaitsCheck && !isAbsent {
			inputs = append(inputs, out.Source)
		}
	}
	return configkey.SortedUnique(inputs), err
}

// retryFailedInputs marks s.failedInputs for a redo, since the cause of their dead letters may have been outside the pipeline.
func (s *Session) retryFailedInputs() error {
	if len(s.failedInputs) == 0 {
		return nil
	}
	subject := "the last attempt at " + connector.FormatNames(s.failedInputs) + " has yielded only dead letters"
	for _, tap := range s.Plan.PerInputTaps() {
		if role := rerun.RoleHarmedByRepeats(s.Plan, tap); role != "" {
			s.Verb.Warn(s.relativePaths(fmt.Sprintf("%s, and is not repeated, because role %s would get lines twice: "+
				"use --redo-file to replace the earlier rows", subject, role)))
			s.skipsFailedInputs = true
			return nil
		}
	}
	s.notifyRelative("update: redoing single files, because " + subject)
	return s.Dir.RedoPerInputFiles(func(path string) bool { return containsSorted(s.failedInputs, path) }, math.MaxInt64)
}
