package session

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"

	"weir/internal/assemble"
	"weir/internal/connector"
	"weir/internal/exitcode"
)

// resetIfNeeded implements --from-start, which discards the results of earlier runs. It also runs without the flag if
// an earlier run was killed in the middle of a reset. The data directory must be locked.
//
// The steps that are most likely to fail come first, so that a failure usually destroys nothing:
//
//  1. Open what taps and sinks keep outside the data directory: committed offsets, and output files, which it locks.
//  2. Mark the data directory as being reset.
//  3. Reset the offsets that are stored on servers, such as Kafka brokers.
//  4. Reset the output files.
//  5. Clear the data directory, and remove the mark.
func (s *Session) resetIfNeeded(requested bool) error {
	switch {
	case requested && s.ReplayDead:
		return exitcode.Errorf(exitcode.Usage, "--from-start does not go with --replay-dead, since it reads the lines of the dead letters again: leave one out")
	case !requested && !s.Dir.ResetPending():
		return nil
	case !requested:
		// s.Verb is the running subcommand, and its Notify prints a message for the user.
		s.Verb.Notify("the last run was stopped in the middle of --from-start, so this one starts over")
	}
	ctx, notify := context.Background(), s.notifyRelative
	external, err := assemble.OpenExternalState(s.Plan, s.nodeIDsForRole)
	if err != nil {
		return err
	}
	defer external.Close()
	// If the pipeline was renamed, the output that it wrote under its old name must be reset too.
	external.ClaimPreviousOutput(s.Dir.PreviousPipelineName())
	undo, err := s.Dir.BeginReset()
	if err != nil {
		return err
	}
	modified := false
	if err := external.ResetOffsets(ctx, func(msg string) { modified = true; notify(msg) }); err != nil {
		if !modified {
			undo()
		}
		return err
	}
	if err := external.ResetFiles(ctx, notify); err != nil {
		return err
	}
	result, err := s.Dir.FinishReset(s.Plan.RetainsDeadLetters())
	if err != nil {
		return err
	}
	if result.Nodes > 0 { // the number of nodes whose positions and state were deleted
		notify("the positions and the state in " + s.DataDir + " are forgotten")
	}
	if result.Nodes > 0 && slices.ContainsFunc(s.Plan.Roles(), s.Plan.ReceivesJobs) {
		notify("jobs that were still waiting there are dropped")
	}
	if result.Letters > 0 {
		notify(s.Plan.DeadLetterNotice(result.Letters))
	}
	if len(result.Others) > 0 { // Others lists the files that weir does not know.
		notify("these files in " + s.DataDir + " stay, since no run has made them: " + connector.FormatNames(result.Others))
	}
	for _, msg := range s.Plan.IrreversibleOutputs() {
		notify(msg)
	}
	return nil
}

// notifyRelative prints a message in which paths below the current directory are made relative.
func (s *Session) notifyRelative(msg string) {
	if cwd, err := os.Getwd(); err == nil {
		msg = strings.ReplaceAll(msg, " "+cwd+"/", " ")
	}
	s.Verb.Notify(msg)
}

// nodeIDsForRole returns the nodes that may have served a role, in this run or in an earlier one.
func (s *Session) nodeIDsForRole(role string) (ids []string) {
	for _, n := range s.Nodes {
		if n.Role == role || len(s.Nodes) == 1 {
			ids = append(ids, n.ID)
		}
	}
	for _, id := range s.Dir.NodeIDs() {
		var number int
		if _, err := fmt.Sscanf(id, role+"-%d", &number); err == nil && !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	return ids
}
