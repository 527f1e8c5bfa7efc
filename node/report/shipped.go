package report

import (
	"fmt"
	"strings"

	"weir/consensus"
)

// Arriving is why a role with a Spec does not run on a node yet, in Node.Idle. Any other reason is a fault.
const Arriving = "its files are on their way"

// unfit says which nodes cannot start a role that is shipped to them, and why; "": all can.
func (v Survey) unfit(s *consensus.State, p consensus.Pipeline) string {
	var reasons []string
	for _, r := range p.Roles {
		for _, n := range s.Roster {
			if why := v.Last[n.ID].Idle[p.Name+"/"+r.Name]; r.Spec != "" && why != "" && why != Arriving && p.MayServe(r, n.ID) == nil {
				reasons = append(reasons, fmt.Sprintf("role %s does not run on %s: %s", r.Name, n.ID, why))
			}
		}
	}
	return strings.Join(reasons, "; ")
}
