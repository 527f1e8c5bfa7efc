package runner

import (
	"fmt"
	"slices"

	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/internal/roleconfig"
	"weir/topology"
)

// A link has no path if its ends are alive, but reach each other neither directly nor through a relay. Ejection keeps
// records from waiting for such a link:
//
//  1. A node that reaches no node of a next role withdraws. Its role stops, so its senders take their records back.
//  2. Otherwise, a sender ejects the unreachable receivers that own slots. Other edges avoid them anyway.
//
// The ejected node asks to be reinstated only once the path exists.

// missingPaths describes the links of one local role that have no path.
type missingPaths struct {
	cutOffFrom     string          // a next role of which no node is reachable, or ""
	slotOwners     []topology.Link // outgoing links to unreachable nodes that own slots
	lacksKeyedPath bool            // a node that routes by slot cannot reach this one
}

// findMissingPaths examines the links of a role on the node self. It ignores lossy edges and ejected peers, for which no
// record waits.
func findMissingPaths(p state.Pipeline, role string, self topology.NodeID, links []topology.Link,
	unreachable map[topology.NodeID]bool) (missing missingPaths) {
	if len(unreachable) == 0 {
		return missing
	}
	full := p.WithDraining()
	var broken, working []topology.Edge
	for _, l := range links {
		if l.Pipeline != p.Name || slices.ContainsFunc(full.Lossy, func(e topology.EdgeLossy) bool { return e.Edge == l.Edge }) {
			continue
		}
		to, _ := full.Role(l.Edge.To)
		bySlot := to.Assembly != "" || slices.ContainsFunc(full.Keys, func(k topology.EdgeKey) bool { return k.Edge == l.Edge })
		_, senderEjected := p.Ejection(l.Edge.From, l.From)
		_, receiverEjected := p.Ejection(l.Edge.To, l.To)
		sends, receives := l.From == self && l.Edge.From == role, l.To == self && l.Edge.To == role
		switch {
		case receives && unreachable[l.From]:
			missing.lacksKeyedPath = missing.lacksKeyedPath || bySlot && !senderEjected
		case !sends || receiverEjected:
		case !unreachable[l.To]:
			working = append(working, l.Edge)
		default:
			broken = append(broken, l.Edge)
			if bySlot {
				missing.slotOwners = append(missing.slotOwners, l)
			}
		}
	}
	if i := slices.IndexFunc(broken, func(e topology.Edge) bool { return !slices.Contains(working, e) }); i >= 0 {
		missing.cutOffFrom = broken[i].To
	}
	return missing
}

// ReviewPaths notifies the runner that some peer has no path. It does not block.
func (rn *Runner) ReviewPaths() { wait.Notify(rn.reconcileDue) }

func (rn *Runner) missingPathsOf(p state.Pipeline, role string, unreachable map[topology.NodeID]bool) missingPaths {
	return findMissingPaths(p, role, rn.Self.ID, rn.layout.Links, unreachable)
}

// pathEjections returns the ejections that the missing paths of a role call for.
func (rn *Runner) pathEjections(s *state.State, key roleconfig.Key, missing missingPaths) (ejections []state.Command) {
	if missing.cutOffFrom != "" && s.MayEject(key.Pipeline, key.Role, rn.Self.ID) {
		ejections = append(ejections, state.Withdraw(key.Pipeline, key.Role, rn.Self))
	} else {
		for _, l := range missing.slotOwners {
			if owner, _ := s.Node(l.To); s.MayEject(key.Pipeline, l.Edge.To, l.To) {
				ejections = append(ejections, state.Eject(key.Pipeline, l.Edge.To, owner))
			}
		}
	}
	return ejections
}

// stopCutOffRole stops a role from which this node is ejected, and which cannot reach the role next. A role with state
// keeps running, in order to hand over its shards.
func (rn *Runner) stopCutOffRole(key roleconfig.Key, next string) {
	rr := rn.findRole(key)
	if rr == nil || rr.ctx.Err() != nil || rr.state != nil {
		return
	}
	err := fmt.Errorf("this node has no network path to any node of role %s: see weir status network", next)
	rn.Log.Warn("role is left to other nodes", "pipeline", key.Pipeline, "role", key.Role, "err", err)
	rr.cancel(&withdrawal{error: err})
	wait.Notify(rn.reconcileDue)
}
