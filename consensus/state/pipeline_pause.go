package state

import (
	"fmt"
	"slices"
)

// applyPause applies a Pause command, which pauses or resumes one role of a pipeline. An empty role stands for the entire
// pipeline. Pausing a pipeline pauses all its taps. Resuming it resumes them, and also every role that was paused by name.
//
// seenIndex is the index of the last Raft log entry that the proposing node had applied. If another pause or resume was
// applied after that index, the command is stale, and is rejected unless it changes nothing. Stored entries may have 0,
// which skips the check.
func (s *State) applyPause(pipeline, role string, paused bool, seenIndex uint64) error {
	current := s.mutablePipeline(pipeline)
	if current == nil {
		return fmt.Errorf("there is no pipeline %s", pipeline)
	}
	updated := *current
	if _, exists := updated.Role(role); role != "" && !exists {
		return fmt.Errorf("pipeline %s has no role %s", pipeline, role)
	}
	switch {
	case role == "":
		updated.Paused = paused
		if !paused {
			updated.PausedRoles = nil
		}
	case !paused:
		updated.PausedRoles = slices.DeleteFunc(slices.Clone(updated.PausedRoles), func(r string) bool { return r == role })
	case !slices.Contains(updated.PausedRoles, role):
		updated.PausedRoles = slices.Sorted(slices.Values(append(slices.Clone(updated.PausedRoles), role)))
	}
	if seenIndex > 0 && seenIndex < current.PausedAt { // PausedAt is the log index of the last pause or resume
		if updated.Paused == current.Paused && slices.Equal(updated.PausedRoles, current.PausedRoles) {
			return nil // probably a duplicate proposal
		}
		return fmt.Errorf("pipeline %s was paused or resumed meanwhile: check it with weir status, then try again", pipeline)
	}
	updated.PausedAt = s.Index
	*current = updated
	return nil
}
