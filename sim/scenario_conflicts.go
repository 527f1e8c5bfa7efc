package sim

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"weir/sim/internal/check"
	"weir/topology"
)

// This file finds scenario steps that conflict with earlier ones, such as freezing a node that is dead. The parser
// rejects them, so that the user gets an error with a line number instead of a misleading run. All functions are pure.
//
// A step is one timed line of a scenario, not a built-in role. It has a verb, such as kill, and targets, which select the
// nodes that it acts on.

// staticNodes returns the names of the nodes that a target always selects. A target's selector names a node, a role, or
// a class of nodes such as "sink". The result is empty if the nodes are only known at run time. That is so if the target
// picks a random node, depends on the Raft state (the leader, or a replica of a shard), or is "rest", which means all
// nodes that the step's other targets do not select.
func (s *Scenario) knownTargetNodes(t stepTarget) (names []string) {
	if t.random || t.isReplica || t.selector == "rest" || slices.Contains(raftClasses, t.selector) {
		return nil
	}
	if names = s.nodeNames(t.selector); names != nil {
		return names
	}
	switch t.selector {
	case "all":
		return s.allNames()
	case "tap", "sink", "worker":
		for _, r := range s.Roles {
			if classOf(r.Kind) == t.selector {
				names = append(names, s.nodeNames(r.Name)...)
			}
		}
		return names
	}
	return []string{t.selector}
}

// outage is the period in which a step keeps a node down.
type outage struct {
	step *scenarioStep
	end  time.Duration // 0 if the node never returns
}

func (o outage) isActiveAt(at time.Duration) bool { return o.step != nil && (o.end == 0 || at < o.end) }

// checkConflicts returns an error for the first step that cannot be executed, because it does one of these things:
//
//  1. It targets a node that is down.
//  2. It leaves a role without a node for good.
//  3. It changes a setting, such as the latency of the network, while an earlier step's change is still in effect.
//
// mayLoseRoles permits the second case. It is set if the user has supplied a pipeline file or a list of nodes, because
// the run then shows what losing the role would cost in that cluster.
func (s *Scenario) checkConflicts(mayLoseRoles bool) error {
	outages := make(map[string]outage)
	nodesLeft := make(map[string]int) // by role: the nodes that are not down for good
	for _, r := range s.Roles {
		if mayLoseRoles {
			break
		}
		nodesLeft[r.Name] = r.Nodes
		// Each node of a whole-input role has input that no other node has. Losing one is thus as bad as losing all.
		if r.Kind == topology.KindWhole {
			nodesLeft[r.Name] = 1
		}
	}
	for i := range s.steps {
		st := &s.steps[i]
		if st.action.verb == verbAdd && !mayLoseRoles && !slices.Contains(s.wholeInputRoles(), st.action.role) {
			nodesLeft[st.action.role] += st.action.count
		}
		if err := s.checkOverlappingSetting(i); err != nil {
			return &ScenarioError{s.Name, st.line, err.Error()}
		}
		// Only the steps that stop a node, or impair one as "freeze" does, need their targets to be running.
		if !slices.Contains(nodeRemovalVerbs, st.action.verb) && !slices.Contains(degradationVerbs, st.action.verb) {
			continue
		}
		// The targets come in groups. Only a network fault has several, one for each side.
		for _, t := range st.action.groups[0] {
			for _, name := range s.knownTargetNodes(t) {
				if name != t.selector && outages[name].isActiveAt(st.at) {
					continue // a class or a role selects only the nodes that are running
				}
				if err := recordOutage(st, name, outages, nodesLeft); err != nil {
					return &ScenarioError{s.Name, st.line, err.Error()}
				}
			}
		}
	}
	return nil
}

// recordOutage checks that the node which st targets is running. If st takes the node down, it updates outages and
// nodesLeft, and fails if the node's role has no node left.
func recordOutage(st *scenarioStep, name string, outages map[string]outage, nodesLeft map[string]int) error {
	if o := outages[name]; o.isActiveAt(st.at) {
		return fmt.Errorf("%s at %v: %s has been down since %v (line %d)", st.text, st.at, name, o.step.at, o.step.line)
	}
	// Only these steps keep a node down. "crash" also drops its unsynced writes, "lose" crashes all nodes on its machine,
	// and "wipe" and "reinstall" destroy the node with its disk.
	if !slices.Contains([]string{verbKill, verbDrain, verbCrash, verbLose, verbWipe, verbReinstall}, st.action.verb) {
		return nil
	}
	// A reinstalled node returns under its old name, whereas a wiped one is replaced under a new name.
	if st.action.verb == verbReinstall {
		outages[name] = outage{st, st.at + cmp.Or(st.duration, defaultReplaceDelay)}
		return nil
	}
	if st.duration > 0 && st.action.verb != verbWipe {
		outages[name] = outage{st, st.at + st.duration}
		return nil
	}
	outages[name] = outage{step: st}
	// A node is named after its role, as in work-1. Nodes without a role are named bare-1, and so on.
	role := check.RoleOf(name)
	if nodesLeft[role]--; nodesLeft[role] == 0 && role != noRoleName {
		return fmt.Errorf("%s leaves role %s without a node permanently: add a duration, as in %q", st.text, role, st.text+" for 10s")
	}
	return nil
}

// checkOverlappingSetting returns an error if step i starts while an earlier step with the same verb still applies to
// the whole network, or to one of the same roles.
func (s *Scenario) checkOverlappingSetting(i int) error {
	st := &s.steps[i]
	// Only steps without targets change a setting. Such a step pauses roles, removes a role from the graph ("omit"), or
	// degrades the whole network.
	if st.action.verb != verbPause && st.action.verb != verbOmit && !slices.Contains(networkVerbs, st.action.verb) || st.action.groups != nil {
		return nil
	}
	for k := range s.steps[:i] {
		other := &s.steps[k]
		end := other.at + cmp.Or(other.duration, s.Length)
		if other.action.verb == st.action.verb && other.action.groups == nil && st.at < end && rolesOverlap(other.action.roles, st.action.roles) {
			return fmt.Errorf("%s at %v contradicts %s of line %d", st.text, st.at, other.text, other.line)
		}
	}
	return nil
}

// rolesOverlap reports whether two lists have a role in common. An empty list means all roles.
func rolesOverlap(a, b []string) bool {
	return len(a) == 0 || len(b) == 0 || slices.ContainsFunc(a, func(role string) bool { return slices.Contains(b, role) })
}
