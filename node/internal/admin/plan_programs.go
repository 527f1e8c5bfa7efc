package admin

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"weir/consensus/state"
	"weir/internal/failure/reasoncode"
	"weir/node/api"
	"weir/node/internal/peers"
	"weir/node/internal/report"
	"weir/topology"
)

// The dry run of `weir apply` shows the user what a new version of a pipeline would change. This package calls that
// preview a plan. This file has the parts of it that concern the programs that roles run.
//
// A program is either installed on each node, and so unknown to the Raft log, or shipped. A shipped role has its
// definition in the log, in the field Spec, which may contain credentials and must not be shown.

// digestsTimeout is how long a node may take to compute the digests (hashes) of its program files. It is enough for
// several gigabytes, and shorter than the client's timeout.
const digestsTimeout = 8 * time.Second

// handleDigests handles a peer's "digests" request. It returns the hashes of a pipeline's program files on this node,
// by role and file name.
func (a *Admin) handleDigests(_ context.Context, pipeline string) (map[string]map[string]string, error) {
	return a.cfg.Runner.Digests(pipeline), nil
}

// fileMismatches describes the nodes whose local copies of a role's files differ from those in revision, the pipeline
// that the user wants to apply. It queries only the nodes in responded, which have just answered a status request.
func (a *Admin) fileMismatches(ctx context.Context, s *state.State, revision api.Revision, responded map[topology.NodeID]bool) (list []string) {
	// In revision.Programs, the hash of a file has a key of the form "role/file". Without any, there is nothing to compare.
	if !slices.ContainsFunc(slices.Collect(maps.Keys(revision.Programs)), func(key string) bool { return strings.Contains(key, "/") }) {
		return nil
	}
	var ids []topology.NodeID
	for _, n := range s.Roster {
		if responded[n.ID] && slices.ContainsFunc(revision.Pipeline.Roles, func(role topology.Role) bool { return n.Serves(revision.Pipeline.Name, role.Name) }) {
			ids = append(ids, n.ID)
		}
	}
	// A node that does not respond is not compared.
	byNode, _ := peers.AskAll[map[string]map[string]string](ctx, a.cfg.Peers, ids, "digests", revision.Pipeline.Name, digestsTimeout)
	for _, role := range revision.Pipeline.Roles {
		for _, n := range s.Roster {
			digests := byNode[n.ID][role.Name]
			for _, name := range slices.Sorted(maps.Keys(digests)) {
				if want := revision.Programs[role.Name+"/"+name]; want != "" && want != digests[name] && !isShippedTo(n, role) {
					list = append(list, fmt.Sprintf("%s: role %s runs a different program: its %s differs from the one here; "+
						"copy it there and start the node again", n.ID, role.Name, name))
				}
			}
		}
	}
	return list
}

// isShippedTo reports whether node n serves role r from its shipped Spec, and not from a local pipeline file.
func isShippedTo(n topology.Node, r topology.Role) bool {
	// A node with the tag TagExec allows shipped programs.
	return r.Spec != "" && slices.Contains(n.Tags, topology.TagExec) && r.MissingTag(n) == ""
}

// startFailure returns the reason why node id cannot run a role that is shipped to it, according to its last report. It
// returns "" if the node runs the role or is expected to. stored is the pipeline in the log, and p is its new version.
func startFailure(stored state.Pipeline, p topology.Pipeline, r topology.Role, id topology.NodeID, last report.Node) string {
	prev, _ := stored.Role(r.Name)
	name := p.Name + "/" + r.Name
	// Ignore a temporary reason, and one that concerns the previous definition or files. Also ignore a node that is not
	// meant to run the role. MayServe returns an error if the role is limited to some number of nodes and has them all.
	if !reasoncode.IsPermanent(last.IdleCode(name)) || prev.Spec != r.Spec || stored.Bundle != p.Bundle || stored.MayServe(r, id) != nil {
		return ""
	}
	return last.Idle[name]
}

// diffSpec describes how the shipped Spec of a role has changed, or returns "" if there is nothing to add to the plan.
// It never includes the Spec, which may contain a credential.
func diffSpec(prev, r topology.Role) string {
	switch {
	case prev.Spec == r.Spec:
		return ""
	case prev.Spec == "":
		return "it is shipped from now on"
	case r.Spec == "":
		return "it is no longer shipped, so only nodes with their own file serve it: --ship keeps it as it is"
	case !prev.SameSettings(r):
		return "" // The plan lists changed settings separately.
	}
	return "its program, or how that is run"
}

// shortHash abbreviates the hash of a bundle of shipped files for display.
func shortHash(hash string) string {
	if hash == "" {
		return "none"
	}
	return hash[:min(len(hash), 12)]
}
