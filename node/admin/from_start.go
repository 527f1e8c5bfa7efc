package admin

// This file is the server side of `weir apply --from-start`. The CLI removes the pipeline, resets its taps and sinks
// with the route in this file, and applies the pipeline again. A reset ("forget" in the API) deletes what those roles
// have stored outside the data directory, such as output files and consumer group offsets.

import (
	"cmp"
	"context"
	"slices"
	"time"

	"weir/consensus"
	"weir/node/api"
	"weir/node/peers"
	"weir/node/report"
	"weir/node/runner"
	"weir/topology"
)

const (
	// resetCheckTimeout is how long a node may take to confirm that it is reachable.
	resetCheckTimeout = 5 * time.Second
	// resetTimeout is how long a node may take to delete its files.
	resetTimeout = 2 * time.Minute
)

// forgetRequest is the input of POST /v1/pipelines/{pipeline}/forget. Its name appears in the OpenAPI document.
type forgetRequest struct {
	Pipeline string `path:"pipeline"`
	Body     struct {
		Roles []string `json:"roles" doc:"the taps and sinks that forget"`
		Check bool     `json:"check,omitempty" doc:"only check that the nodes of these roles can do it"`

		Programs map[string]string `json:"programs,omitempty" doc:"with check: what these roles must run, a hash by role"`
	}
}

// resetRequest is the "forget" request to a peer. Without a Pipeline it is only a ping. Without Roles, the peer only
// waits until the pipeline's roles have stopped.
type resetRequest struct {
	Pipeline string
	Roles    []string
}

// forgotten is the response to a forgetRequest: what the reset has deleted. Its name appears in the OpenAPI document.
type forgotten struct {
	// Said holds the messages from the roles, without duplicates.
	Said []string `json:"said" doc:"what the roles have removed, and what they have left"`
}

// resetRoles makes the nodes that serve the given taps and sinks delete their files and offsets. It sends each node two
// requests. The first waits until the roles have stopped on all nodes, because a running tap could commit an offset
// again. The second deletes. With Check set, resetRoles only verifies that the nodes are reachable, and that they have
// the same definitions of these roles as the request.
func (a *Admin) resetRoles(ctx context.Context, in *forgetRequest) (*api.Answer[forgotten], error) {
	s, out := a.cfg.Consensus.State(), forgotten{Said: []string{}}
	rounds, timeout := []resetRequest{{}}, resetCheckTimeout
	if !in.Body.Check {
		if _, exists := s.Pipeline(in.Pipeline); exists {
			return nil, api.Conflict.Errorf("pipeline %s is still there, perhaps since a node was started with its file: try again", in.Pipeline)
		}
		rounds, timeout = []resetRequest{{Pipeline: in.Pipeline}, {in.Pipeline, in.Body.Roles}}, resetTimeout
	}
	for _, req := range rounds {
		for _, n := range s.Roster {
			if !slices.ContainsFunc(in.Body.Roles, func(role string) bool { return n.Serves(in.Pipeline, role) }) {
				continue
			}
			msgs, err := a.requestReset(ctx, n.ID, req, timeout)
			if err != nil {
				return nil, err
			}
			out.Said = append(out.Said, slices.DeleteFunc(msgs, func(s string) bool { return slices.Contains(out.Said, s) })...)
		}
	}
	if in.Body.Check {
		return api.Reply(out, checkSamePrograms(s, in, a.monitor.pollNodes(ctx, s)))
	}
	return api.Reply(out, nil)
}

// checkSamePrograms returns an error if a node is configured with a different tap or sink than the pipeline file has.
// Such a node would read the old input again, or write the new result to the old location. A role's "program" is here a
// hash of its definition, also for a tap or a sink. survey holds the status reports of all nodes.
func checkSamePrograms(s *consensus.State, in *forgetRequest, survey report.Survey) error {
	for _, role := range in.Body.Roles {
		for _, n := range s.Roster {
			programs := survey.Last[n.ID].Programs // program hashes from the node's latest report
			got, want := cmp.Or(programs[in.Pipeline+"/"+role], programs[role]), in.Body.Programs[role]
			// ProgramBehind stands in for the hash while a role still runs with the settings of an earlier version.
			if n.Serves(in.Pipeline, role) && got != "" && got != runner.ProgramBehind && want != "" && got != want {
				return api.Conflict.Errorf("node %s has another tap or sink for role %s than this file: start that node again with the file first", n.ID, role)
			}
		}
	}
	return nil
}

// requestReset sends req to one node, and returns the messages from its roles.
func (a *Admin) requestReset(ctx context.Context, id topology.NodeID, req resetRequest, timeout time.Duration) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	msgs, err := peers.AskOne[[]string](ctx, a.cfg.Peers, id, "forget", req)
	switch {
	case peers.Unknown(err): // the peer does not support this RPC
		return nil, api.Conflict.Errorf("node %s runs an older release, which cannot start over: upgrade it first", id)
	case err != nil && req.Pipeline == "":
		return nil, api.Conflict.Errorf("node %s has a tap or a sink of the pipeline, and does not answer: start it, or weir cluster evict it", id)
	case err != nil:
		return nil, api.Conflict.Errorf("node %s: %v", id, err)
	}
	return msgs, nil
}

// handleReset handles a peer's "forget" request.
func (a *Admin) handleReset(ctx context.Context, req resetRequest) ([]string, error) {
	msgs := []string{}
	if req.Pipeline == "" {
		return msgs, nil
	}
	ctx, cancel := context.WithTimeout(ctx, resetTimeout)
	defer cancel()
	more, err := a.cfg.Runner.ForgetOutput(ctx, req.Pipeline, req.Roles)
	return append(msgs, more...), err
}
