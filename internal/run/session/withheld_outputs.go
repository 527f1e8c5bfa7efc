package session

// With {input}, a result does not replace an output if it has more dead letters than that had, or no rows and any dead letter. A
// bad edit would otherwise damage the history, and the input may expire before the fix. The sinks withhold each result that would
// replace rows, and this file settles those while no node runs.

import (
	"fmt"
	"slices"

	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/connector/file/perinput"
	"weir/internal/connector/file/publish"
	"weir/internal/connector/fileseries"
	"weir/internal/connector/filetable"
	"weir/internal/failure/exitcode"
	"weir/internal/plan/rerun"
)

func (s *Session) withholdsOutputs() bool { return s.DataDir != "" && len(s.Plan.PerInputTaps()) > 0 }

// withheldOutputs returns the outputs that still have the rows of an earlier attempt.
func (s *Session) withheldOutputs() ([]filetable.Output, error) {
	if !s.withholdsOutputs() {
		return nil, nil
	}
	return perinput.Outputs(s.Dir.FileTable(), func(out filetable.Output) bool { return out.IsWithheld })
}

// checkedOutput is an output with the number of lines that its latest attempt lacks.
type checkedOutput struct {
	filetable.Output
	deadLines uint64
}

// checkOutputs returns the outputs that have a withheld result. For the others, it records their dead letters in the table, since
// those are gone by the time that their successors are checked.
func (s *Session) checkOutputs() (withheld []checkedOutput, _ error) {
	letters, err := s.lettersWithInputs()
	if err != nil {
		return nil, err
	}
	byInput := make(map[string][]letterOfFile)
	for _, l := range letters {
		byInput[l.Path] = append(byInput[l.Path], l)
	}
	fitsTemplate := make(map[string]func(location string) bool) // by sink
	for _, tap := range s.Plan.PerInputTaps() {
		for _, sink := range s.Plan.PerInputSinksOf(tap) {
			fitsTemplate[sink] = fileseries.Matcher(s.Plan.Traits(sink).Sink.Template())
		}
	}
	outputs, err := perinput.Outputs(s.Dir.FileTable(), func(out filetable.Output) bool { return out.IsWithheld || byInput[out.Source] != nil })
	if err != nil {
		return nil, err
	}
	var recorded []filetable.Output
	for _, out := range outputs {
		byRole := make(map[string]uint64)
		for _, l := range byInput[out.Source] {
			if l.ReadAt == out.ReadAt {
				byRole[l.role] += l.lines
			}
		}
		var lines uint64
		for sink, fits := range fitsTemplate { // A location can fit the templates of two sinks.
			if fits(out.Location) {
				lines = max(lines, rerun.LinesLackingIn(s.Plan, sink, byRole))
			}
		}
		if out.Result.IsStored {
			withheld = append(withheld, checkedOutput{out, lines})
		} else if !out.IsWithheld && lines > out.DeadLines {
			out.DeadLines = lines
			recorded = append(recorded, out)
		}
	}
	return withheld, perinput.PutOutputs(s.Dir.FileTable(), recorded)
}

// publishWithheld publishes the withheld results that isAllowed selects. It returns the others.
func (s *Session) publishWithheld(isAllowed func(out checkedOutput, total deadTotal) bool) (kept []filetable.Output, _ error) {
	if !s.withholdsOutputs() {
		return nil, nil
	}
	withheld, err := s.checkOutputs()
	if err != nil || len(withheld) == 0 {
		return nil, err
	}
	total, err := s.countDead()
	if err != nil {
		return nil, err
	}
	var allowed []filetable.Output
	for _, out := range withheld {
		if isAllowed(out, total) || publish.IsGone(out.Location) {
			out.DeadLines = out.deadLines
			allowed = append(allowed, out.Output)
		} else {
			kept = append(kept, out.Output)
		}
	}
	lost, err := perinput.PublishWithheld(s.Dir.FileTable(), allowed)
	if len(lost) > 0 && err == nil {
		err = exitcode.Errorf(exitcode.Disk, "%s", relativeToWorkDir("the new version of "+connector.FormatNames(locationsOf(lost))+
			" was deleted before it was published: run again without --resume"))
	}
	return kept, err
}

func locationsOf(outputs []filetable.Output) (locations []string) {
	for _, out := range outputs {
		locations = append(locations, out.Location)
	}
	return configkey.SortedUnique(locations)
}

// beginWithheldOutputs publishes the results that an earlier run has rejected, if the user has since allowed their dead letters.
// It returns no error, since this run may replace those results, and otherwise meets the error again at its end.
func (s *Session) beginWithheldOutputs() {
	_, _ = s.publishWithheld(func(out checkedOutput, total deadTotal) bool { return !out.AwaitsCheck && s.allowsDead(total) })
}

// endWithheldOutputs follows a run whose nodes have stopped. It returns an error if some output keeps its earlier rows.
func (s *Session) endWithheldOutputs() error {
	isTrial := s.limit.reached && s.pending.Rebuild != nil
	kept, err := s.publishWithheld(func(out checkedOutput, total deadTotal) bool {
		isNoWorse := out.deadLines == 0 || out.deadLines <= out.DeadLines && !out.Result.HasNoRows
		return !isTrial && (isNoWorse && out.AwaitsCheck || s.allowsDead(total))
	})
	kept = slices.DeleteFunc(kept, func(out filetable.Output) bool { return !out.AwaitsCheck })
	switch {
	case err != nil, len(kept) == 0 && !s.verdict.SkipsRetry:
		return err
	case isTrial && len(kept) > 0:
		s.notifyRelative(fmt.Sprintf("the trial for %s is in %s, and is published by a run without --limit", kept[0].Location, perinput.WithheldStep(s.Dir.FileTable(), kept[0]).From))
		return nil
	}
	for i := range kept {
		kept[i].AwaitsCheck = false
	}
	if err := perinput.PutOutputs(s.Dir.FileTable(), kept); err != nil {
		return err
	}
	total, err := s.countDead()
	if err != nil {
		return err
	}
	if len(kept) > 0 {
		s.Verb.Warn(relativeToWorkDir("the earlier rows stay in " + connector.FormatNames(locationsOf(kept)) +
			", because the input has now yielded more dead letters, or nothing else"))
	}
	return exitcode.Errorf(exitcode.Data, "not every output was replaced: %s", s.adviceToPublish(total))
}

// discardWithheldOutputs precedes a start over, which drops the dead letters that checkOutputs would look for.
func (s *Session) discardWithheldOutputs() error {
	outputs, _ := s.withheldOutputs() // A start over deletes a table that is damaged.
	return perinput.DiscardWithheld(s.Dir.FileTable(), outputs)
}

// withheldInputs returns rerun.LocalFacts.WithheldInputs.
func (s *Session) withheldInputs() (inputs []string, _ error) {
	outputs, err := s.withheldOutputs()
	for _, out := range outputs {
		if !out.AwaitsCheck {
			inputs = append(inputs, out.Source)
		}
	}
	return configkey.SortedUnique(inputs), err
}
