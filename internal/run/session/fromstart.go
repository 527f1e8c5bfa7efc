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

// startOver does what --from-start asks for, or completes that for a run that was killed at it. The data dir is locked.
// What is most likely to fail comes first, so that a failure mostly destroys nothing.
func (s *Session) startOver(asked bool) error {
	switch {
	case asked && s.ReplayDead:
		return exitcode.Errorf(exitcode.Usage, "--from-start does not go with --replay-dead, since it reads the lines of the dead letters again: leave one out")
	case !asked && !s.Dir.ResetPending():
		return nil
	case !asked:
		s.Verb.Notify("the last run was stopped in the middle of --from-start, so this one starts over")
	}
	ctx, say := context.Background(), s.sayShort
	left, err := assemble.OpenExternalState(s.Plan, s.nodesOf)
	if err != nil {
		return err
	}
	defer left.Close()
	left.ClaimPreviousOutput(s.Dir.PreviousPipelineName())
	undo, err := s.Dir.BeginReset()
	if err != nil {
		return err
	}
	begun := false
	if err := left.ResetOffsets(ctx, func(sentence string) { begun = true; say(sentence) }); err != nil {
		if !begun {
			undo()
		}
		return err
	}
	if err := left.ResetFiles(ctx, say); err != nil {
		return err
	}
	gone, err := s.Dir.FinishReset(s.Plan.RetainsDeadLetters())
	if err != nil {
		return err
	}
	if gone.Nodes > 0 {
		say("the positions and the state in " + s.DataDir + " are forgotten")
	}
	if gone.Nodes > 0 && slices.ContainsFunc(s.Plan.Roles(), s.Plan.ReceivesJobs) {
		say("jobs that were still waiting there are dropped")
	}
	if gone.Letters > 0 {
		say(s.Plan.DeadLetterNotice(gone.Letters))
	}
	if len(gone.Others) > 0 {
		say("these files in " + s.DataDir + " stay, since no run has made them: " + connector.FormatNames(gone.Others))
	}
	for _, sentence := range s.Plan.IrreversibleOutputs() {
		say(sentence)
	}
	return nil
}

// sayShort tells the user a sentence, whose paths become relative to the current directory.
func (s *Session) sayShort(sentence string) {
	if here, err := os.Getwd(); err == nil {
		sentence = strings.ReplaceAll(sentence, " "+here+"/", " ")
	}
	s.Verb.Notify(sentence)
}

// nodesOf returns the nodes that may have served a role, in this run or in an earlier one.
func (s *Session) nodesOf(role string) (ids []string) {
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
