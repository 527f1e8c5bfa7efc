package admin

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"weir/consensus"
	"weir/internal/idlereason"
	"weir/node/api"
	"weir/node/peers"
	"weir/node/report"
	"weir/topology"
)

// What a plan says of the programs of roles, which the log does not have or must not show.

// digestsWait is how long a node may take to hash its programs: some gigabytes, and less than a client waits.
const digestsWait = 8 * time.Second

func (a *Admin) answerDigests(_ context.Context, pipeline string) (map[string]map[string]string, error) {
	return a.cfg.Runner.Digests(pipeline), nil
}

// otherFiles names the nodes whose own copies of a role's files differ from those of the revision. It asks only those that have answered.
func (a *Admin) otherFiles(ctx context.Context, s *consensus.State, r api.Revision, answered map[topology.NodeID]bool) (list []string) {
	if !slices.ContainsFunc(slices.Collect(maps.Keys(r.Programs)), func(key string) bool { return strings.Contains(key, "/") }) {
		return nil
	}
	var ids []topology.NodeID
	for _, n := range s.Roster {
		if answered[n.ID] && slices.ContainsFunc(r.Pipeline.Roles, func(role topology.Role) bool { return n.Serves(r.Pipeline.Name, role.Name) }) {
			ids = append(ids, n.ID)
		}
	}
	all, _ := peers.AskAll[map[string]map[string]string](ctx, a.cfg.Peers, ids, "digests", r.Pipeline.Name, digestsWait) // older releases have none
	for _, role := range r.Pipeline.Roles {
		for _, n := range s.Roster {
			digests := all[n.ID][role.Name]
			for _, name := range slices.Sorted(maps.Keys(digests)) {
				if want := r.Programs[role.Name+"/"+name]; want != "" && want != digests[name] && !receives(n, role) {
					list = append(list, fmt.Sprintf("%s: role %s runs another program: its %s differs from the one here; "+
						"copy it there and start the node again", n.ID, role.Name, name))
				}
			}
		}
	}
	return list
}

// receives reports whether a node serves a role by its Spec.
func receives(n topology.Node, r topology.Role) bool {
	return r.Spec != "" && slices.Contains(n.Tags, topology.TagExec) && r.Lacks(n) == ""
}

// cannotStart says why a node does not run a role that is shipped to it; "": it does, or will.
func cannotStart(stored consensus.Pipeline, p topology.Pipeline, r topology.Role, id topology.NodeID, last report.Node) string {
	was, _ := stored.Role(r.Name)
	why := last.Idle[p.Name+"/"+r.Name]
	if !idlereason.IsPermanent(why) || was.Spec != r.Spec || stored.Bundle != p.Bundle || stored.MayServe(r, id) != nil {
		return ""
	}
	return why
}

// shippedChange says how the Spec of a role has changed; "": not at all. It never shows a Spec, which may hold a credential.
func shippedChange(was, r topology.Role) string {
	switch {
	case was.Spec == r.Spec:
		return ""
	case was.Spec == "":
		return "it is shipped from now on"
	case r.Spec == "":
		return "it is no longer shipped, so only nodes with their own file serve it: --ship keeps it as it is"
	case !was.SameSettings(r):
		return "" // the plan lists these
	}
	return "its program, or how that is run"
}

// shortHash returns as much of a bundle's hash as people compare.
func shortHash(hash string) string {
	if hash == "" {
		return "none"
	}
	return hash[:min(len(hash), 12)]
}
