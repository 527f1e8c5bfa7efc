package state

import (
	"fmt"
	"slices"

	"weir/topology"
)

// This file keeps a cluster consistent while it still has nodes of the first release, 0.1.0.
//
// The feature version (State.Rules) normally makes all nodes apply commands in the same way. But the lowest feature
// version, 0, stands for the behavior of release 0.2.0, and none stands for 0.1.0. That release has fewer commands and
// fields, and rejects fewer pipeline changes. While one of its nodes is in the cluster, a command may therefore be
// proposed only if both releases derive the same State.Epoch and pipeline versions from it.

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
		// Reject a pipeline with an important setting that the cluster's feature version would silently drop.
		if err := s.CheckRules(*cmd.Pipeline); err != nil {
			return cmd, err
		}
	}
	legacy := legacyNodes()
	switch {
	case len(legacy) == 0:
		return cmd, nil
	case cmd.Kind != kindCreate && cmd.Kind != kindApply || cmd.Pipeline == nil || !supportedByFirstRelease(*cmd.Pipeline):
		return cmd, Refusal(fmt.Sprintf("node %s runs a release that does not support this: upgrade all nodes first", legacy[0]))
	case cmd.Kind == kindCreate:
		return cmd, nil
	}
	// This release rejects some pipeline changes, and adjusts others. For example, a running role keeps its framing even if
	// the update would change it. Release 0.1.0 would apply the update as it is, and end up with a different pipeline.
	// Therefore compute the outcome now, with Revise, and propose that instead.
	next, err := s.Revise(*cmd.Pipeline)
	if err != nil {
		return cmd, Refusal(err.Error())
	}
	cmd.Pipeline = &next.Pipeline
	return cmd, nil
}

// supportedByFirstRelease reports whether release 0.1.0 supports all features that p uses.
func supportedByFirstRelease(p topology.Pipeline) bool {
	// Release 0.1.0 lacks keyed edges and lossy edges, and the following kinds of role, in the order of the conditions:
	// whole-input roles, merges and ordered roles, shell commands, HTTP workers that register themselves, and job taps.
	// Origin and CSV are options of a tap that "weir put" feeds: headers that tell where a record came from, and CSV input.
	return len(p.Keys) == 0 && len(p.Lossy) == 0 && !slices.ContainsFunc(p.Roles, func(r topology.Role) bool {
		return r.Kind == topology.KindWhole || r.Gather != "" || r.Sh != "" || r.Processor != "" || r.Jobs != nil || r.Origin || r.CSV
	})
}
