package session

import (
	"slices"
	"time"

	"weir/internal/base/exit"
	"weir/internal/run/supervisor"
	"weir/node/api"
	"weir/node/spec"
)

// refusalWait is how long a refusal must last. A node that has restarted judges its roles by its saved State until it has heard of a leader.
const refusalWait = 2 * time.Second

// refusal finds a role that all its nodes refuse to run. No other node will come for such a role.
type refusal struct {
	file  *spec.File
	nodes []supervisor.Node // A node that serves several roles is there once for each.

	role  string // "" = none
	since time.Time
}

// check takes in a status, and returns an error once a refusal has lasted while the cluster had a quorum.
func (r *refusal) check(st api.Status, now time.Time) error {
	role, why := r.refusedRole(st.Nodes)
	switch {
	case role == "" || !st.Quorum:
		r.role = ""
	case role != r.role:
		r.role, r.since = role, now
	case now.Sub(r.since) >= refusalWait:
		return exit.Errorf(exit.Config, "role %s cannot run: %s", role, why)
	}
	return nil
}

// refusedRole returns the first role that all its nodes refuse, and a reason. A node that has joined by hand, such as a
// standby, does not count.
func (r *refusal) refusedRole(nodes []api.Node) (role, why string) {
	for _, name := range r.file.Pipeline.Graph.Roles() {
		var whys []string
		for _, n := range nodes {
			if why, ok := n.NotRunning[r.file.Pipeline.Name+"/"+name]; ok && slices.Contains(r.nodes, supervisor.Node{ID: n.ID, Role: name}) {
				whys = append(whys, why)
			}
		}
		if len(whys) >= max(r.file.Roles[name].Nodes, 1) {
			return name, whys[0]
		}
	}
	return "", ""
}
