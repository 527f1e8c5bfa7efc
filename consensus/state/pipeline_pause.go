package state

import (
	"fmt"
	"slices"
)

// applyPause applies a Pause command, which pauses or resumes one role of the named pipeline. If role is "", it pauses
// all taps, or resumes all roles.
//
// seenIndex is the State.Index that the proposer had seen. If another pause or resume was applied after that index,
// the command is stale, and is rejected unless it changes nothing. Older releases send 0, which skips the check.
func (s *State) applyPause(name, role string, paused bool, seenIndex uint64) error {
	current := s.mutablePipeline(name)
	if current == nil {
		return fmt.Errorf("there is no pipeline %s", name)
	}
	p := *current
	if _, exists := p.Role(role); role != "" && !exists {
		return fmt.Errorf("pipeline %s has no role %s", name, role)
	}
	switch {
	case role == "":
		p.Paused = paused
		if !paused {
			p.PausedRoles = nil
		}
	case !paused:
		p.PausedRoles = slices.DeleteFunc(slices.Clone(p.PausedRoles), func(r string) bool { return r == role })
	case !slices.Contains(p.PausedRoles, role):
		p.PausedRoles = slices.Sorted(slices.Values(append(slices.Clone(p.PausedRoles), role)))
	}
	if seenIndex > 0 && seenIndex < current.PausedAt { // PausedAt is the log index of the last pause or resume
		if p.Paused == current.Paused && slices.Equal(p.PausedRoles, current.PausedRoles) {
			return nil // probably a duplicate proposal
		}
		return fmt.Errorf("pipeline %s was paused or resumed meanwhile: look at it with weir status, then ask again", name)
	}
	p.PausedAt = s.Index
	*current = p
	return nil
}
