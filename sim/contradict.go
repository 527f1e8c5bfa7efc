package sim

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"weir/sim/check"
	"weir/topology"
)

// This file is pure.

// namedBy lists the nodes that a target always names. It is empty where chance, the log or other groups decide.
func (s *Scenario) namedBy(t target) (names []string) {
	if t.random || t.replica || t.word == "rest" || slices.Contains(votingClasses, t.word) {
		return nil
	}
	if names = s.nodeNames(t.word); names != nil {
		return names
	}
	switch t.word {
	case "all":
		return s.allNames()
	case "tap", "sink", "worker":
		for _, r := range s.Roles {
			if classOf(r.Kind) == t.word {
				names = append(names, s.nodeNames(r.Name)...)
			}
		}
		return names
	}
	return []string{t.word}
}

// absence is the time in which a node is away.
type absence struct {
	step *step
	end  time.Duration // 0 = never
}

func (a absence) covers(at time.Duration) bool { return a.step != nil && (a.end == 0 || at < a.end) }

// contradiction finds the first step that cannot be carried out: one about a node that is away, one that leaves a role
// without a node for good, or one that sets what an earlier step still sets. A cluster that the user has described may lose a role,
// since the run then shows what that costs.
func (s *Scenario) contradiction(mayLoseRoles bool) error {
	away := make(map[string]absence)
	left := make(map[string]int) // nodes of each role that are not away for good
	for _, r := range s.Roles {
		if mayLoseRoles {
			break
		}
		left[r.Name] = r.Nodes
		if r.Kind == topology.KindWhole { // no other node has what this one was given
			left[r.Name] = 1
		}
	}
	for i := range s.steps {
		st := &s.steps[i]
		if st.act.verb == verbAdd && !mayLoseRoles && !slices.Contains(s.whole(), st.act.role) {
			left[st.act.role] += st.act.count
		}
		if err := s.setTwice(i); err != nil {
			return &ScenarioError{s.Name, st.line, err.Error()}
		}
		if !slices.Contains(removingVerbs, st.act.verb) && !slices.Contains(hinderingVerbs, st.act.verb) {
			continue
		}
		for _, t := range st.act.groups[0] {
			for _, name := range s.namedBy(t) {
				if name != t.word && away[name].covers(st.at) {
					continue // a class or a role names only nodes that are there
				}
				if err := noteAbsence(st, name, away, left); err != nil {
					return &ScenarioError{s.Name, st.line, err.Error()}
				}
			}
		}
	}
	return nil
}

// noteAbsence notes that a step removes a node.
func noteAbsence(st *step, name string, away map[string]absence, left map[string]int) error {
	if a := away[name]; a.covers(st.at) {
		return fmt.Errorf("%s at %v: %s has been away since %v (line %d)", st.text, st.at, name, a.step.at, a.step.line)
	}
	if !slices.Contains([]string{verbKill, verbDrain, verbCrash, verbLose, verbWipe, verbReinstall}, st.act.verb) {
		return nil
	}
	if st.act.verb == verbReinstall {
		away[name] = absence{st, st.at + cmp.Or(st.lasts, replaceAfter)}
		return nil
	}
	if st.lasts > 0 && st.act.verb != verbWipe {
		away[name] = absence{st, st.at + st.lasts}
		return nil
	}
	away[name] = absence{step: st}
	role := check.RoleOf(name)
	if left[role]--; left[role] == 0 && role != bareName {
		return fmt.Errorf("%s leaves role %s without a node for good: add a time, as in %q", st.text, role, st.text+" for 10s")
	}
	return nil
}

// setTwice checks that no earlier step sets the same thing, for the whole network or the same role, when step i begins.
func (s *Scenario) setTwice(i int) error {
	st := &s.steps[i]
	if st.act.verb != verbPause && st.act.verb != verbOmit && !slices.Contains(networkVerbs, st.act.verb) || st.act.groups != nil {
		return nil
	}
	for k := range s.steps[:i] {
		other := &s.steps[k]
		end := other.at + cmp.Or(other.lasts, s.Length)
		if other.act.verb == st.act.verb && other.act.groups == nil && st.at < end && overlap(other.act.roles, st.act.roles) {
			return fmt.Errorf("%s at %v contradicts %s of line %d", st.text, st.at, other.text, other.line)
		}
	}
	return nil
}

// overlap reports whether two lists of roles have one in common. An empty list means all roles.
func overlap(a, b []string) bool {
	return len(a) == 0 || len(b) == 0 || slices.ContainsFunc(a, func(role string) bool { return slices.Contains(b, role) })
}
