package sim

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"weir/sim/internal/check"
	"weir/sim/internal/timeline"
)

// A scenario is a script of steps, each of which starts with a keyword. This file has the parsers and helpers for the
// steps that degrade machines: "lag" delays each sync of a disk, "break" makes a node fail every record, and "lose" powers
// a machine off. It also supports the step "expect", which demands a minimum throughput in the meantime.

// parseNodesAndTime parses the arguments of "lag NODES TIME" and "starve NODES TIME".
func (p *scenarioParser) parseNodesAndTime(a *stepAction, words []string) (err error) {
	if len(words) < 2 {
		return fmt.Errorf("expected: %s NODES 700ms", a.verb)
	}
	last := len(words) - 1
	a.delay, err = parseDuration(words[last])
	if err != nil || a.delay == 0 || a.delay > maxLength { // maxLength is the longest that a scenario may run.
		return fmt.Errorf("%s %s: expected a time above 0s and up to %s", a.verb, words[last], timeline.FormatDuration(maxLength))
	}
	a.groups, err = p.parseGroups(words[:last], "|", 1) // at least one group of nodes; "|" separates groups
	return err
}

// parseExpect parses the arguments of "expect PERCENT within TIME". The step demands that the taps read at least PERCENT
// of the scenario's normal rate of records, and that each of those records be acked within TIME.
func (p *scenarioParser) parseExpect(a *stepAction, words []string) error {
	if len(words) != 3 || words[1] != "within" {
		return errors.New("expected: expect 95% within 2s")
	}
	var percentErr, timeErr error
	a.fraction, percentErr = parsePercent(words[0])
	a.delay, timeErr = parseDuration(words[2])
	return cmp.Or(percentErr, timeErr)
}

// throughputRequirements converts the scenario's "expect" steps into requirements that are checked after the run. A
// check.Flow is such a requirement: between From and To, the taps must read the given number of records, and each must be
// acked within a time limit.
func (s *Scenario) throughputRequirements() (requirements []check.Flow) {
	for _, st := range s.steps {
		if st.action.verb == verbExpect {
			// A step without a duration lasts until the end of the scenario, and no step lasts longer.
			duration := min(cmp.Or(st.duration, s.Length), s.Length-st.at)
			records := int(st.action.fraction * float64(s.Rate) * duration.Seconds())
			requirements = append(requirements, check.Flow{From: st.at, To: st.at + duration, Within: st.action.delay, Records: records})
		}
	}
	return requirements
}

// colocatedMembers returns all running members that share a machine with one of the given members, which are those that
// a "lose" step powers off. In the simulator, a member is one simulated node, across its restarts.
func (c *simCluster) colocatedMembers(members []*member) []*member {
	return slices.DeleteFunc(c.runningMembers(), func(m *member) bool {
		return !slices.ContainsFunc(members, func(other *member) bool { return other.machine == m.machine })
	})
}

// hasHealthyPeer reports whether each of the roles has a running node, other than m, that no "break" step affects.
func (c *simCluster) hasHealthyPeer(m *member, roles []string) bool {
	for _, role := range roles {
		isHealthyPeer := func(other *member) bool {
			// current is the node's running incarnation. It has a fault injector for each role that it serves, so faults is nil if
			// the node does not serve this role.
			faults := other.current.workFaults[role]
			return other != m && faults != nil && !faults.Broken()
		}
		if !slices.ContainsFunc(c.runningMembers(), isHealthyPeer) {
			return false
		}
	}
	return true
}
