package state

import (
	"fmt"
	"slices"

	"weir/topology"
)

// Rules 0 are those of release 0.2.0. The first release, 0.1.0, has fewer commands and fields, and refuses fewer changes of a pipeline.
// While one of its nodes is in the cluster, only such commands are proposed as both apply to the same epoch and pipeline versions.

// Screen returns the command to propose in place of cmd, or a Refusal. firstRelease lists the nodes that run 0.1.0.
func Screen(s *State, cmd Command, firstRelease func() []topology.NodeID) (Command, error) {
	switch cmd.Kind {
	case kindAdmit, kindEvict, kindSettle, kindPause, kindFail, kindOpen, kindClaim, kindBegin, kindCheckpoints, kindReset:
		return cmd, nil
	}
	if cmd.Pipeline != nil {
		if err := s.CheckRules(*cmd.Pipeline); err != nil {
			return cmd, err
		}
	}
	old := firstRelease()
	switch {
	case len(old) == 0:
		return cmd, nil
	case cmd.Kind != kindCreate && cmd.Kind != kindApply || cmd.Pipeline == nil || !firstKnows(*cmd.Pipeline):
		return cmd, Refusal(fmt.Sprintf("node %s runs a release that lacks this: upgrade all nodes first", old[0]))
	case cmd.Kind == kindCreate:
		return cmd, nil
	}
	next, err := s.Revise(*cmd.Pipeline)
	if err != nil {
		return cmd, Refusal(err.Error())
	}
	cmd.Pipeline = &next.Pipeline // with the cuts that its roles keep
	return cmd, nil
}

// firstKnows reports whether the first release has all that a pipeline uses.
func firstKnows(p topology.Pipeline) bool {
	return len(p.Keys) == 0 && len(p.Lossy) == 0 && !slices.ContainsFunc(p.Roles, func(r topology.Role) bool {
		return r.Kind == topology.KindWhole || r.Gather != "" || r.Sh != "" || r.Processor != "" || r.Jobs != nil || r.Origin || r.CSV
	})
}
