package admin

// This file is the server side of `weir apply --from-start`. The CLI removes the pipeline, resets its taps and sinks
// through the HTTP endpoint in this file, and applies the pipeline again. A reset ("forget" in the API) deletes what
// those roles have stored outside the data directory, such as output files and consumer group offsets.

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"weir/consensus/state"
	"weir/internal/connector"
	"weir/internal/dead"
	"weir/internal/plan/rerun"
	"weir/node/api"
	"weir/node/internal/peers"
	"weir/node/internal/report"
	"weir/node/internal/runner"
	"weir/stream"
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
		Roles []string `json:"roles" doc:"the taps and sinks to reset"`
		Check bool     `json:"check,omitempty" doc:"only check that the nodes of these roles can do it"`

		// Programs maps each role to its "program hash", a hash of its definition in the user's file. Taps and sinks have one too.
		Programs map[string]string `json:"programs,omitempty" doc:"with check: what these roles must run, a hash by role"`

		Basis           string   `json:"basis,omitempty" doc:"with check: the fingerprint of the new plan, to decide what starting over would lose"`
		AllowDuplicates bool     `json:"allow_duplicates,omitempty" doc:"with basis: a table without upsert may get its rows again"`
		AllowPartial    bool     `json:"allow_partial,omitempty" doc:"with basis: totals may be replaced although input is missing"`
		Keep            []string `json:"keep,omitempty" doc:"the sinks that rename their files instead of removing them"`

		Replaced []rerun.ReplacedInput `json:"replaced,omitempty" doc:"the files whose older dead letters a bulk replay must skip"`
	}
}

// resetRequest is the "forget" request to a peer, which has three forms. An empty request is only a ping. With just a
// Pipeline, the peer waits until that pipeline's roles have stopped. With Roles too, it also resets those roles.
type resetRequest struct {
	Pipeline   string
	Roles      []string
	KeepOutput []string `json:",omitempty"` // the sinks among Roles that rename their files
}

// forgotten is the response to a forgetRequest: what the reset has deleted. Its name appears in the OpenAPI document.
type forgotten struct {
	// Messages holds the messages in which the roles describe what they have deleted and kept, without duplicates.
	Messages []string `json:"said" doc:"what the roles have removed, and what they have left; with basis, the consequences of starting over"`

	Refused string   `json:"refused,omitempty" doc:"with basis: why the pipeline must not start over, and what to do"`
	Keep    []string `json:"keep,omitempty" doc:"with basis: the sinks whose files may not be made again"`

	Flush     []string `json:"flush,omitempty" doc:"with basis: the roles that must first emit what they hold"`
	MustFlush bool     `json:"must_flush,omitempty" doc:"with basis: the pipeline must not start over if they cannot"`

	KeptUntilMS int64 `json:"kept_until_ms,omitempty" doc:"with basis: the dead letters up to this time must be kept"`

	Replaced []rerun.ReplacedInput `json:"replaced,omitempty" doc:"with basis: the files that reach an upsert table in a new version"`
}

// resetRoles makes the nodes that serve the given taps and sinks delete their files and offsets. It goes through those
// nodes twice. It first waits until the roles have stopped on all of them, because a tap that still runs could commit an
// offset again after the deletion. Only then does it tell them to delete.
//
// With Check set, resetRoles only verifies that the nodes are reachable, and that they have the same definitions of
// these roles as the request. It then responds with the verdict on starting over.
func (a *Admin) resetRoles(ctx context.Context, in *forgetRequest) (*api.Answer[forgotten], error) {
	s, out := a.cfg.Consensus.State(), forgotten{Messages: []string{}}
	requests, timeout := []resetRequest{{}}, resetCheckTimeout
	if !in.Body.Check {
		if _, exists := s.Pipeline(in.Pipeline); exists {
			return nil, api.Conflict.Errorf("pipeline %s still exists, perhaps since a node was started with its file: try again", in.Pipeline)
		}
		if err := a.markReplacedLetters(ctx, in); err != nil {
			return nil, err
		}
		requests, timeout = []resetRequest{{Pipeline: in.Pipeline}, {in.Pipeline, in.Body.Roles, in.Body.Keep}}, resetTimeout
	}
	if err := checkNoneAbsent(s, in); err != nil {
		return nil, err
	}
	for _, req := range requests {
		for _, n := range s.Roster {
			if !slices.ContainsFunc(in.Body.Roles, func(role string) bool { return n.Serves(in.Pipeline, role) }) {
				continue
			}
			msgs, err := a.requestReset(ctx, n.ID, req, timeout)
			if err != nil {
				return nil, err
			}
			out.Messages = append(out.Messages, slices.DeleteFunc(msgs, func(s string) bool { return slices.Contains(out.Messages, s) })...)
		}
	}
	if !in.Body.Check {
		return api.Reply(out, nil)
	}
	if err := checkSamePrograms(s, in, a.monitor.pollNodes(ctx, s)); err != nil || in.Body.Basis == "" {
		return api.Reply(out, err)
	}
	return api.Reply(a.decideReset(ctx, s, in))
}

// markReplacedLetters marks the dead letters of replaced files. Their tap cannot, because its read history is deleted.
func (a *Admin) markReplacedLetters(ctx context.Context, in *forgetRequest) error {
	for _, input := range in.Body.Replaced {
		r := dead.Replacement{Pipeline: in.Pipeline, Roles: input.Roles, Files: input.Files, Input: connector.FormatNames(input.Files)}
		if err := a.cfg.Letters.MarkReplaced(ctx, r); err != nil {
			return err
		}
	}
	return nil
}

// checkNoneAbsent returns an error if the nodes in the roster cannot reach all output files and external offsets.
func checkNoneAbsent(s *state.State, in *forgetRequest) error {
	old, _ := s.Pipeline(in.Pipeline)
	for _, role := range in.Body.Roles {
		serves := func(n topology.Node) bool { return n.Serves(in.Pipeline, role) }
		if i := slices.IndexFunc(s.AbsentSinks, serves); i >= 0 {
			return unreachableNodeError(s.AbsentSinks[i].ID)
		}
		r, _ := old.Role(role)
		mayHaveFiles := r.Kind == topology.KindSink && len(old.Opened) > 0
		mayHaveOffsets := r.Shared && r.Jobs == nil && len(old.Partitions(role)) > 0
		if (mayHaveFiles || mayHaveOffsets) && !slices.ContainsFunc(s.Roster, serves) {
			return api.Conflict.Errorf("role %s has no node that could reset it: start one with --role %[1]s --file FILE --await-apply", role)
		}
	}
	return nil
}

func unreachableNodeError(id topology.NodeID) error {
	return api.Conflict.Errorf("node %s has a tap or a sink of the pipeline, and does not respond: start it, or weir cluster evict it", id)
}

// decideReset returns the verdict on starting the pipeline over.
func (a *Admin) decideReset(ctx context.Context, s *state.State, in *forgetRequest) (forgotten, error) {
	old, _ := s.Pipeline(in.Pipeline)
	facts, isValid := storedFacts(old, in.Body.Basis)
	if !isValid || facts.New.Pipeline != in.Pipeline {
		return forgotten{}, api.BadConfig.Errorf("the request field basis is not a fingerprint of pipeline %s", in.Pipeline)
	}
	facts.Request = rerun.Request{FromStart: true, AllowDuplicates: in.Body.AllowDuplicates, AllowPartial: in.Body.AllowPartial}
	var silent []topology.NodeID
	if facts.Inspections, silent = a.inspectRoles(ctx, s, facts); len(silent) > 0 {
		return forgotten{}, api.Conflict.Errorf("node %s cannot check what --from-start would lose: check that it is running, and try again", silent[0])
	}
	if facts.Old.Roles == nil { // Without a stored fingerprint, any dead letter may be one that was kept.
		facts.Old.LettersKeptMS = math.MaxInt64
	}
	verdict := rerun.Decide(facts)
	return forgotten{
		Messages: append([]string{}, verdict.NoteTexts()...), Refused: verdict.Rejection.String(), Keep: verdict.KeepOutput,
		Flush: verdict.Flush, MustFlush: verdict.MustFlush, KeptUntilMS: verdict.LettersKeptMS, Replaced: verdict.Replaced,
	}, nil
}

// checkSamePrograms returns an error if a node's program hash for a tap or sink differs from the one in the request. A
// node builds these roles from the file that it was started with. After the reset, it would therefore read the old
// input again, or write the new result to the old location. survey holds the status reports of all nodes.
func checkSamePrograms(s *state.State, in *forgetRequest, survey report.Survey) error {
	for _, role := range in.Body.Roles {
		for _, n := range s.Roster {
			programs := survey.Last[n.ID].Programs // program hashes from the node's latest report
			got, want := cmp.Or(programs[in.Pipeline+"/"+role], programs[role]), in.Body.Programs[role]
			// A role that still runs with outdated settings reports ProgramBehind instead of a hash, so it cannot be compared.
			if n.Serves(in.Pipeline, role) && got != "" && got != runner.ProgramBehind && want != "" && got != want {
				return api.Conflict.Errorf("node %s has a different tap or sink for role %s than this file: start that node again with the file first", n.ID, role)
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
	return msgs, explainResetError(id, req, err)
}

// explainResetError gives the error of a "forget" request its exit code. err may be nil.
func explainResetError(id topology.NodeID, req resetRequest, err error) error {
	switch failure, hasResponded := errors.AsType[*api.Error](err); {
	case err == nil:
		return nil
	case hasResponded:
		return api.Errorf(api.Conflict.Status, failure.Exit, "node %s: %v", id, err)
	case req.Pipeline == "":
		return unreachableNodeError(id)
	}
	return api.NoAnswer.Errorf("node %s does not respond: %v", id, err)
}

// handleReset handles a peer's "forget" request.
func (a *Admin) handleReset(ctx context.Context, req resetRequest) ([]string, error) {
	msgs := []string{}
	if req.Pipeline == "" {
		return msgs, nil
	}
	ctx, cancel := context.WithTimeout(ctx, resetTimeout)
	defer cancel()
	more, err := a.cfg.Runner.ResetOutput(ctx, req.Pipeline, req.Roles, req.KeepOutput)
	if code := stream.ExitCode(err); code != 0 { // Only an api.Error brings its exit code to the peer.
		err = api.Errorf(api.Conflict.Status, code, "%v", err)
	}
	return append(msgs, more...), err
}
