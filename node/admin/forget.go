package admin

// This file is the nodes' part of weir apply --from-start, between the removal of a pipeline and its new start.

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
	// forgetCheckWait is how long a node may take to show that it is there, and forgetWait how long to remove its files.
	forgetCheckWait = 5 * time.Second
	forgetWait      = 2 * time.Minute
)

type forgetRequest struct {
	Pipeline string `path:"pipeline"`
	Body     struct {
		Roles []string `json:"roles" doc:"the taps and sinks that forget"`
		Check bool     `json:"check,omitempty" doc:"only check that the nodes of these roles can do it"`

		Programs map[string]string `json:"programs,omitempty" doc:"with check: what these roles must run, a hash by role"`
	}
}

// forgetCall is what a node is asked. Without a pipeline it only answers, and without roles it only waits for their end.
type forgetCall struct {
	Pipeline string
	Roles    []string
}

type forgotten struct {
	Said []string `json:"said" doc:"what the roles have removed, and what they have left"`
}

// forget has the nodes of some roles forget their files and offsets. All must have ended first, or a tap could commit again.
func (a *Admin) forget(ctx context.Context, in *forgetRequest) (*api.Answer[forgotten], error) {
	s, out := a.cfg.Consensus.State(), forgotten{Said: []string{}}
	calls, patience := []forgetCall{{}}, forgetCheckWait
	if !in.Body.Check {
		if _, stays := s.Pipeline(in.Pipeline); stays {
			return nil, api.Conflict.Errorf("pipeline %s is still there, perhaps since a node was started with its file: try again", in.Pipeline)
		}
		calls, patience = []forgetCall{{Pipeline: in.Pipeline}, {in.Pipeline, in.Body.Roles}}, forgetWait
	}
	for _, call := range calls {
		for _, n := range s.Roster {
			if !slices.ContainsFunc(in.Body.Roles, func(role string) bool { return n.Serves(in.Pipeline, role) }) {
				continue
			}
			said, err := a.askToForget(ctx, n.ID, call, patience)
			if err != nil {
				return nil, err
			}
			out.Said = append(out.Said, slices.DeleteFunc(said, func(s string) bool { return slices.Contains(out.Said, s) })...)
		}
	}
	if in.Body.Check {
		return api.Reply(out, checkEnds(s, in, a.monitor.survey(ctx, s)))
	}
	return api.Reply(out, nil)
}

// checkEnds refuses to start over with a node that has another tap or sink than the file. It would read the old input again, or write the
// new result to the old place.
func checkEnds(s *consensus.State, in *forgetRequest, v report.Survey) error {
	for _, role := range in.Body.Roles {
		for _, n := range s.Roster {
			programs := v.Last[n.ID].Programs
			runs, want := cmp.Or(programs[in.Pipeline+"/"+role], programs[role]), in.Body.Programs[role]
			if n.Serves(in.Pipeline, role) && runs != "" && runs != runner.ProgramBehind && want != "" && runs != want {
				return api.Conflict.Errorf("node %s has another tap or sink for role %s than this file: start that node again with the file first", n.ID, role)
			}
		}
	}
	return nil
}

func (a *Admin) askToForget(ctx context.Context, id topology.NodeID, call forgetCall, patience time.Duration) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	said, err := peers.AskOne[[]string](ctx, a.cfg.Peers, id, "forget", call)
	switch {
	case peers.Unknown(err):
		return nil, api.Conflict.Errorf("node %s runs an older release, which cannot start over: upgrade it first", id)
	case err != nil && call.Pipeline == "":
		return nil, api.Conflict.Errorf("node %s has a tap or a sink of the pipeline, and does not answer: start it, or weir cluster evict it", id)
	case err != nil:
		return nil, api.Conflict.Errorf("node %s: %v", id, err)
	}
	return said, nil
}

func (a *Admin) answerForget(ctx context.Context, call forgetCall) ([]string, error) {
	said := []string{}
	if call.Pipeline == "" {
		return said, nil
	}
	ctx, cancel := context.WithTimeout(ctx, forgetWait)
	defer cancel()
	more, err := a.cfg.Runner.ForgetOutput(ctx, call.Pipeline, call.Roles)
	return append(said, more...), err
}
