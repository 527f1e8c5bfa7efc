package state

import (
	"fmt"
	"slices"

	"weir/topology"
)

// This file keeps a cluster consistent while it still has nodes of the first release, 0.1.0.
//
// Feature version 0 (State.Rules) describes release 0.2.0. Release 0.1.0 has fewer commands and fields, and rejects
// fewer pipeline changes. While one of its nodes is in the cluster, a command may be proposed only if both releases
// derive the same State.Epoch and pipeline versions from it.

// Screen validates a command for compatibility before it is proposed. It returns the command to propose instead of
// cmd, or rejects cmd with a Refusal error if some node could not apply it. legacyNodes lists the nodes that run
// release 0.1.0.
func Screen(s *State, cmd Command, legacyNodes func() []topology.NodeID) (Command, error) {
	switch cmd.Kind {
	case kindAdmit, kindEvict, kindFinishDrain, kindPause, kindFailPipeline,
		kindOpenSinkFile, kindClaim, kindBeginGeneration, kindCheckpoints, kindResetPartition:
		return cmd, nil // all releases apply these kinds in the same way
	}
	if cmd.Pipeline != nil {
		// Reject a pipeline whose settings the current feature version would silently drop.
		if err := s.CheckRules(*cmd.Pipeline); err != nil {
			return cmd, err
		}
	}
	legacy := legacyNodes()
	switch {
	case len(legacy) == 0:
		return cmd, nil
	case cmd.Kind != kindCreate && cmd.Kind != kindApply || cmd.Pipeline == nil || !supportedByFirstRelease(*cmd.Pipeline):
		return cmd, Refusal(fmt.Sprintf("node %s runs a release that lacks this: upgrade all nodes first", legacy[0]))
	case cmd.Kind == kindCreate:
		return cmd, nil
	}
	// Release 0.1.0 would accept changes that this release rejects or adjusts. Therefore compute the updated pipeline now,
	// with Revise, and propose the adjusted result.
	next, err := s.Revise(*cmd.Pipeline)
	if err != nil {
		return cmd, Refusal(err.Error())
	}
	cmd.Pipeline = &next.Pipeline // for example, running roles keep their framing, even if the edit would change it
	return cmd, nil
}

// supportedByFirstRelease reports whether release 0.1.0 supports all features that p uses.
func supportedByFirstRelease(p topology.Pipeline) bool {
	// Release 0.1.0 lacks keyed and lossy edges, whole-input roles, merges and ordered roles (Gather), shell commands (Sh),
	// registered HTTP processors, jobs, headers that name a record's origin, and CSV.
	return len(p.Keys) == 0 && len(p.Lossy) == 0 && !slices.ContainsFunc(p.Roles, func(r topology.Role) bool {
		return r.Kind == topology.KindWhole || r.Gather != "" || r.Sh != "" || r.Processor != "" || r.Jobs != nil || r.Origin || r.CSV
	})
}
