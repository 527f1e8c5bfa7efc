package state

import (
	"fmt"
	"slices"
)

// pause carries out Pause. at is 0 in a command of an older program.
func (s *State) pause(name, role string, paused bool, at uint64) error {
	old := s.editPipeline(name)
	if old == nil {
		return fmt.Errorf("there is no pipeline %s", name)
	}
	p := *old
	if _, has := p.Role(role); role != "" && !has {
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
	if at > 0 && at < old.PausedAt {
		if p.Paused == old.Paused && slices.Equal(p.PausedRoles, old.PausedRoles) {
			return nil // perhaps it is proposed twice
		}
		return fmt.Errorf("pipeline %s was paused or resumed meanwhile: look at it with weir status, then ask again", name)
	}
	p.PausedAt = s.Index
	*old = p
	return nil
}
