package session

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"weir/internal/assemble"
	"weir/internal/cluster/callerdir"
	"weir/internal/connector"
	"weir/internal/failure/exitcode"
	"weir/internal/failure/reasoncode"
	"weir/internal/plan/rerun"
	"weir/internal/run/datadir"
)

// checkFromStart rejects the flags that conflict with --from-start.
func (s *Session) checkFromStart() error {
	if s.FromStart && s.ReplayDead {
		return exitcode.Errorf(exitcode.Usage,
			"--from-start cannot be combined with --replay-dead, since it reads the lines of the dead letters again: remove one of them")
	}
	return nil
}

// decide returns the verdict on the run and prints its notes. A rejection is an error. The data directory must be locked.
func (s *Session) decide() (verdict rerun.Verdict, err error) {
	s.responses, err = datadir.InspectResponses(s.DataDir, s.Plan, datadir.ResponseOptions{FromStart: s.FromStart, Keep: s.Keep, Forget: s.Forget})
	if err != nil {
		return verdict, err
	}
	verdict, err = s.Dir.Decide(s.Request, s.responses.Facts, s.ReplayDead)
	if verdict.Action == rerun.Reject {
		err = RejectionError(s.DataDir, s.Request, verdict)
		if s.IsPlain && s.Dir.Again { // A damaged secret hides the nodes' progress, and is then the real cause.
			_, secretErr := s.FindSecret(s.Dir)
			err = cmp.Or(secretErr, err)
		}
	}
	if err == nil {
		s.failedInputs, err = s.inputsToRetry(verdict)
	}
	if retriesOnly := verdict.IsIdle && len(s.failedInputs) > 0; err == nil && verdict.Summary != "" && !retriesOnly {
		s.notifyRelative("update: " + verdict.Summary)
	}
	for _, warning := range verdict.Warnings {
		s.Verb.Warn(warning)
	}
	// An update's warnings then mean that it keeps results or responses which a fresh run might not get.
	mayBeStale := s.Update && (verdict.Action == rerun.Continue || s.responses.Facts.HasSuspects())
	for _, note := range verdict.Notes {
		if warning, isWarning := strings.CutPrefix(note, "warning: "); isWarning && mayBeStale {
			s.Verb.Warn(relativeToWorkDir(warning))
		} else {
			s.notifyRelative(note)
		}
	}
	if s.Update && verdict.Action == rerun.StartOver { // The lines of the dead letters are read again.
		s.FromStart, s.ReplayDead, s.RedoMissing = !s.Dir.ResetPending(), false, false
		s.responses.StartOver()
	}
	return verdict, err
}

// RejectionError returns the error for a verdict that rejects a run in dataDir.
func RejectionError(dataDir string, request rerun.Request, verdict rerun.Verdict) error {
	verdict.Refusal = relativeToWorkDir(verdict.Refusal)
	if request.Update {
		return exitcode.Errorf(exitcode.Config, "cannot update, so nothing was changed: %s", verdict.Refusal)
	}
	if request.FromStart {
		return exitcode.Errorf(exitcode.Config, "nothing was changed: %s", verdict.Refusal)
	}
	return exitcode.Errorf(exitcode.Config, "cannot resume from data directory %q: %s", dataDir, verdict.Refusal)
}

// withStartOverCaveats completes an error that suggests --from-start. The roles and checks that suggest it cannot know
// what it would do to the rest of the pipeline.
func (s *Session) withStartOverCaveats(err error) error {
	if reasoncode.Of(err) != reasoncode.NeedsFromStart {
		return err
	}
	if caveats := s.Dir.StartOverCaveats(s.responses.Facts); len(caveats) > 0 {
		err = fmt.Errorf("%w; %s", err, rerun.JoinCaveats(caveats))
	}
	if coded, ok := errors.AsType[*exitcode.Error](err); ok { // Only the text inside the outermost one is printed.
		return exitcode.Wrap(coded.Code, err)
	}
	return err
}

// startOver implements --from-start, which discards the results of earlier runs. It also completes a reset in the middle
// of which an earlier run was killed. The data directory must be locked.
//
// Open windows whose input cannot be read again are emitted beforehand. After that, the steps that are most likely to fail
// come first, so that a failure usually destroys nothing:
//
//  1. Open the external state, which taps and sinks store outside the data directory. It consists of committed offsets and
//     output files. The files are locked.
//  2. Mark the data directory as being reset.
//  3. Reset the offsets that are stored on servers, such as Kafka brokers.
//  4. Reset the output files, except those that a rebuild replaces at its end.
//  5. Clear the data directory, and remove the mark.
func (s *Session) startOver(verdict rerun.Verdict) error {
	if !s.FromStart && s.pending.Rebuild == nil {
		// s.Verb is the running subcommand, and its Notify prints a message for the user.
		s.Verb.Notify("the last run was stopped in the middle of --from-start, so this one starts over")
	}
	ctx, notify := context.Background(), s.notifyRelative
	if len(verdict.Flush) > 0 && !s.Dir.ResetPending() {
		err := CheckFlush(verdict, s.flushState(ctx, verdict.Flush), "first run the earlier file with --from-start", notify)
		if err != nil {
			return err
		}
	}
	if err := s.lockPublishedOutputs(); err != nil {
		return err
	}
	env := assemble.Env{HeldSinks: s.Dir.StagedSinks(s.pending.Rebuild), HidesCopies: s.Update || s.isRebuildingUpdate()}
	external, err := assemble.OpenExternalState(s.Plan, env, func(role string) []string { return s.nodesOfOutput(role, s.previousRebuild) })
	if err != nil {
		return err
	}
	defer external.Close()
	// If the pipeline was renamed, make the sinks treat what it wrote under its old name as their own, so that it is reset too.
	external.ClaimPreviousOutput(cmp.Or(s.previousRebuild, &datadir.Rebuild{Pipeline: s.Dir.PreviousPipelineName()}).Pipeline)
	if s.pending.Rebuild != nil && s.previousRebuild == nil {
		if err := s.Dir.SavePublishedProgress(); err != nil {
			return err
		}
	}
	removeMark, err := s.Dir.BeginReset(s.pending)
	if err != nil {
		return err
	}
	// ResetOffsets reports each change through its callback. If it fails before the first one, nothing is lost, and the earlier
	// run can still be resumed.
	someOffsetReset := false
	if err := external.ResetOffsets(ctx, func(msg string) { someOffsetReset = true; notify(msg) }); err != nil {
		if !someOffsetReset {
			removeMark()
		}
		return err
	}
	if err := external.ResetFiles(ctx, verdict.KeepOutput, notify); err != nil {
		return err
	}
	if err := cmp.Or(s.discardStaging(), s.discardWithheldOutputs()); err != nil {
		return err
	}
	if !verdict.LacksInput {
		if err := s.Dir.MarkOutputsObsolete(verdict.KeptInputs); err != nil {
			return err
		}
	}
	keepsAllLetters := verdict.KeepsAllDeadLetters(s.Plan)
	keepsOwnLetters := len(verdict.KeptInputs) > 0 && len(verdict.KeepOutput) == 0
	if keepsOwnLetters {
		isKept := func(path string) bool { _, found := slices.BinarySearch(verdict.KeptInputs, path); return found }
		if err := s.dropLettersOfFiles(func(path string) bool { return !isKept(path) }); err != nil {
			return err
		}
	}
	result, err := s.Dir.FinishReset(keepsAllLetters)
	if err != nil {
		return err
	}
	if s.pending.Rebuild == nil {
		if err := s.Dir.RemoveRebuildFiles(); err != nil {
			return err
		}
	}
	if result.Nodes > 0 { // the number of nodes whose positions and state were deleted
		notify(fmt.Sprintf("deleted the read positions and state in data directory %q", s.DataDir))
	}
	if result.Nodes > 0 && slices.ContainsFunc(s.Plan.Roles(), s.Plan.ReceivesJobs) {
		notify("jobs that were still waiting there are dropped")
	}
	if result.DroppedLetters+result.KeptLetters > 0 && !keepsOwnLetters {
		notify(rerun.DeadLetterNotice(result.DroppedLetters, result.KeptLetters, keepsAllLetters))
	}
	if len(result.Others) > 0 { // Others lists the files that weir does not know.
		notify("these files in data directory " + s.DataDir + " were kept, since weir did not create them: " + connector.FormatNames(result.Others))
	}
	// Tell the user about output that a reset cannot undo, such as rows in a table or messages in a topic.
	for _, msg := range rerun.IrreversibleOutputs(s.Plan) {
		if !s.Update || s.AllowDuplicates { // Otherwise an update removes or reports what remains.
			notify(msg)
		}
	}
	return nil
}

// notifyRelative prints a message in which paths below the current directory are made relative.
func (s *Session) notifyRelative(msg string) { s.Verb.Notify(relativeToWorkDir(msg)) }

func relativeToWorkDir(msg string) string {
	if cwd, err := os.Getwd(); err == nil {
		msg = strings.NewReplacer(" "+cwd+"/", " ", "("+cwd+"/", "(").Replace(msg)
	}
	return msg
}

// nodeIDsForRole returns the nodes that may have served a role, in this run or in an earlier one.
func (s *Session) nodeIDsForRole(role string) (ids []string) {
	for _, n := range s.Nodes {
		if n.Role == role || len(s.Nodes) == 1 {
			ids = append(ids, n.ID)
		}
	}
	// An earlier run may have had more nodes. Their IDs have the form ROLE-NUMBER, and the data directory lists them.
	for _, id := range s.Dir.NodeIDs() {
		var number int
		servedAllRoles := id == datadir.RunNodeID || id == callerdir.NodeName
		if _, err := fmt.Sscanf(id, role+"-%d", &number); (err == nil || servedAllRoles) && !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	return ids
}
