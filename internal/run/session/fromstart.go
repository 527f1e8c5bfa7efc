package session

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"

	"weir/internal/assemble"
	"weir/internal/base/exit"
	"weir/internal/connector"
)

// startOver does what --from-start asks for, or completes that for a run that was killed at it. The data dir is locked.
// What is most likely to fail comes first, so that a failure mostly destroys nothing.
func (s *Session) startOver(asked bool) error {
	switch {
	case asked && s.ReplayDead:
		return exit.Errorf(exit.Usage, "--from-start does not go with --replay-dead, since it reads the lines of the dead letters again: leave one out")
	case !asked && !s.Dir.Forgets():
		return nil
	case !asked:
		s.Verb.Say("the last run was stopped in the middle of --from-start, so this one starts over")
	}
	ctx, say := context.Background(), s.sayShort
	left, err := assemble.OpenLeftovers(s.Plan, s.nodesOf)
	if err != nil {
		return err
	}
	defer left.Close()
	left.Inherit(s.Dir.FormerName())
	undo, err := s.Dir.BeginForgetting()
	if err != nil {
		return err
	}
	begun := false
	if err := left.ForgetOffsets(ctx, func(sentence string) { begun = true; say(sentence) }); err != nil {
		if !begun {
			undo()
		}
		return err
	}
	if err := left.ForgetFiles(ctx, say); err != nil {
		return err
	}
	gone, err := s.Dir.Forget(s.Plan.KeepsLetters())
	if err != nil {
		return err
	}
	if gone.Nodes > 0 {
		say("the positions and the state in " + s.DataDir + " are forgotten")
	}
	if gone.Nodes > 0 && slices.ContainsFunc(s.Plan.Roles(), s.Plan.GetsJobs) {
		say("jobs that were still waiting there are dropped")
	}
	if gone.Letters > 0 {
		say(s.Plan.LettersFate(gone.Letters))
	}
	if len(gone.Others) > 0 {
		say("these files in " + s.DataDir + " stay, since no run has made them: " + connector.Some(gone.Others))
	}
	for _, sentence := range s.Plan.Stays() {
		say(sentence)
	}
	return nil
}

// sayShort tells the user a sentence, whose paths become relative to the current directory.
func (s *Session) sayShort(sentence string) {
	if here, err := os.Getwd(); err == nil {
		sentence = strings.ReplaceAll(sentence, " "+here+"/", " ")
	}
	s.Verb.Say(sentence)
}

// nodesOf returns the nodes that may have served a role, in this run or in an earlier one.
func (s *Session) nodesOf(role string) (ids []string) {
	for _, n := range s.Nodes {
		if n.Role == role || len(s.Nodes) == 1 {
			ids = append(ids, n.ID)
		}
	}
	for _, id := range s.Dir.Nodes() {
		var number int
		if _, err := fmt.Sscanf(id, role+"-%d", &number); err == nil && !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	return ids
}
