package session

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"weir/internal/assemble"
	"weir/internal/connector"
	"weir/internal/plan/rerun"
)

// A reset performs the actions of a start over, and holds what they share.
type reset struct {
	session *Session
	local   *rerun.LocalFacts
	// external is what taps and sinks store outside the data directory: committed offsets, and output files, which it has locked.
	external     *assemble.ExternalState
	removeMarker func()
}

// begin opens the external state before it stores the marker, so that a locked output changes nothing.
func (r *reset) begin() (err error) {
	s, previous := r.session, r.local.Pending.Rebuild
	isUpdate := s.Update || s.pending.Rebuild != nil && s.pending.Rebuild.Cause == rerun.UpdateStartsOver
	env := assemble.Env{HeldSinks: s.outputs.staged(), HidesCopies: isUpdate}
	r.external, err = assemble.OpenExternalState(s.Plan, env, func(role string) []string { return s.outputs.nodesOf(role, previous) })
	if err != nil {
		return err
	}
	// If the pipeline was renamed, what it wrote under its old name is reset too.
	r.external.ClaimPreviousOutput(cmp.Or(previous, &rerun.Rebuild{Pipeline: r.local.PreviousPipeline}).Pipeline)
	s.prevRowKeys, s.replayedByFile = s.rowKeysBeforeReset(), nil
	s.responses.StartOver()
	r.removeMarker, err = s.Dir.BeginReset(s.pending)
	return err
}

// resetOffsets is the action that is most likely to fail. If it has changed nothing by then, the earlier run can still be resumed.
func (r *reset) resetOffsets() error {
	hasChanged := false
	err := r.external.ResetOffsets(context.Background(), func(msg string) {
		hasChanged = true
		r.session.notifyRelative(msg)
	})
	if err != nil && !hasChanged {
		r.removeMarker()
	}
	return err
}

func (r *reset) resetFiles() error {
	return r.external.ResetFiles(context.Background(), r.session.verdict.KeepOutput, r.session.notifyRelative)
}

func (r *reset) discardUnpublished() error {
	outputs := r.session.outputs
	if err := outputs.each(outputs.fileSinks(), outputs.dropStaging); err != nil {
		return err
	}
	if err := outputs.discardStagingOfRemovedSinks(r.local.Pending.Rebuild); err != nil {
		return err
	}
	return r.session.discardWithheldOutputs()
}

// finish clears the data directory, removes the marker, and tells the user what has happened.
func (r *reset) finish() error {
	s := r.session
	defer r.close()
	keepsAllLetters := s.verdict.KeepsAllDeadLetters(s.Plan)
	result, err := s.Dir.FinishReset(keepsAllLetters)
	if err != nil {
		return err
	}
	if s.pending.Rebuild == nil {
		if err := s.Dir.RemoveRebuildFiles(); err != nil {
			return err
		}
	}
	if result.Nodes > 0 {
		s.notifyRelative(fmt.Sprintf("reading all input again, so the progress in data directory %q is reset", s.DataDir))
	}
	if result.Nodes > 0 && slices.ContainsFunc(s.Plan.Roles(), s.Plan.ReceivesJobs) {
		s.notifyRelative("jobs that were still waiting there are dropped")
	}
	if result.DroppedLetters+result.KeptLetters > 0 && !slices.Contains(s.verdict.Actions, rerun.DropLettersOfPresentFiles) {
		s.notifyRelative(rerun.DeadLetterNotice(result.DroppedLetters, result.KeptLetters, keepsAllLetters))
	}
	if len(result.Others) > 0 {
		s.notifyRelative("these files in data directory " + s.DataDir + " were kept, since weir did not create them: " + connector.FormatNames(result.Others))
	}
	if !s.Update || s.AllowDuplicates { // Otherwise an update removes or reports what remains.
		for _, msg := range rerun.IrreversibleOutputs(s.Plan, r.local.UnmarkedSinks...) {
			s.notifyRelative(msg)
		}
	}
	return nil
}

// close releases the external state, if it is open.
func (r *reset) close() {
	if r.external != nil {
		r.external.Close()
		r.external = nil
	}
}
