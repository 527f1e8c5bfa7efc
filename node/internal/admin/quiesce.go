package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"weir/consensus/state"
	"weir/gossip"
	"weir/node/api"
	"weir/node/internal/names"
	"weir/node/internal/peers"
	"weir/node/internal/quiesce"
	"weir/topology"
)

const (
	// quiescePollInterval is the pause between two rounds of polling the nodes.
	quiescePollInterval = 100 * time.Millisecond
	// quiesceRPCTimeout is how long a node may take to respond in a round.
	quiesceRPCTimeout = time.Second
	// maxQuiesceWait is the longest that an HTTP request may wait. Waiting for a job has the same limit.
	maxQuiesceWait = 10 * time.Minute
)

// Quiesce waits until a paused "pipeline" or "pipeline/role" has no records in flight. Pausing only stops new records,
// so Quiesce is how a caller knows that the earlier ones are done. Quiesce also makes sinks flush the records that they
// have buffered.
//
// Quiesce fails if the target is resumed or the pipeline fails. If ctx is done first, the error wraps its cause and
// describes what is still in flight.
func (a *Admin) Quiesce(ctx context.Context, target string) error {
	inFlight, err := a.awaitIdle(ctx, target)
	if inFlight != "" {
		return fmt.Errorf("%s: %w", inFlight, context.Cause(ctx))
	}
	return err
}

// quiesceParams holds the parameters of POST /v1/pipelines/{pipeline}/quiesce.
type quiesceParams struct {
	Pipeline string       `path:"pipeline"`
	Role     string       `query:"role" doc:"only this role"`
	Wait     api.Duration `query:"wait" doc:"how long to wait until nothing is in flight, such as 30s; at most 10m"`
}

// serveQuiesce is the HTTP form of Quiesce. A timeout is not an error here, but a response with Idle set to false.
func (a *Admin) serveQuiesce(ctx context.Context, in *quiesceParams) (*api.Answer[api.Quiescence], error) {
	ctx, cancel := context.WithTimeout(ctx, min(in.Wait.Duration, maxQuiesceWait))
	defer cancel()
	inFlight, err := a.awaitIdle(ctx, targetParams{in.Pipeline, in.Role}.target())
	return api.Reply(api.Quiescence{Idle: inFlight == "", Reason: inFlight}, err)
}

// awaitIdle polls all nodes until the target has no records in flight, and then returns "". If ctx is done first, it
// returns a description of what is in flight. It always completes at least two rounds: nodes respond at different
// moments, so a single round can miss a record that is moving between them.
func (a *Admin) awaitIdle(ctx context.Context, target string) (inFlight string, err error) {
	var detector quiesce.Detector // decides from successive rounds whether all nodes are idle
	rpcCtx := context.WithoutCancel(ctx)
	for first := true; ; first = false {
		s := a.cfg.Consensus.State()
		req, err := newQuiesceRequest(s, target)
		if err != nil {
			return "", err
		}
		others := a.activePeers()
		// Send the request to all other nodes. A node that fails to respond is missing from replies, and the detector then does
		// not count it as idle. Slack returns extra time to allow while this machine is overloaded.
		replies, _ := peers.AskAll[quiesce.InFlightResponse](rpcCtx, a.cfg.Peers, others, "quiesce", req, quiesceRPCTimeout+a.cfg.Slack())
		replies[a.cfg.Self.ID] = a.cfg.Runner.Quiesce(req)
		if inFlight = detector.Observe(append(others, a.cfg.Self.ID), replies); inFlight == "" {
			// A pipeline that has just failed has no records in flight either, so check again that it has not.
			_, err = newQuiesceRequest(a.cfg.Consensus.State(), target)
			return "", err
		}
		if !first && ctx.Err() != nil {
			return inFlight + pausedRoleHint(s, req), nil
		}
		time.Sleep(quiescePollInterval)
	}
}

// activePeers returns the other nodes that may hold records. These include draining nodes, which are alive but no
// longer in the roster.
func (a *Admin) activePeers() []topology.NodeID {
	ids := a.cfg.Peers.Roster()
	for _, m := range a.cfg.Gossip.Members() {
		if m.State == gossip.StateAlive && !slices.Contains(ids, m.ID) {
			ids = append(ids, m.ID)
		}
	}
	return slices.DeleteFunc(ids, func(id topology.NodeID) bool { return id == a.cfg.Self.ID })
}

// handleQuiesce handles a peer's "quiesce" request.
func (a *Admin) handleQuiesce(_ context.Context, req quiesce.InFlightRequest) (quiesce.InFlightResponse, error) {
	return a.cfg.Runner.Quiesce(req), nil
}

// newQuiesceRequest returns the request to send to the nodes. It returns an error if waiting is pointless, because the
// target does not exist, has failed, or is not paused.
func newQuiesceRequest(s *state.State, target string) (quiesce.InFlightRequest, error) {
	name, role, _ := strings.Cut(target, "/")
	p, _ := s.Pipeline(name)
	r, _ := p.Role(role)
	err := names.Check(s, target) // fails if there is no such pipeline or role
	switch {
	case err != nil:
	case p.Failed != nil:
		err = api.Conflict.Errorf("pipeline %s has failed, and cannot finish its records: weir status shows why", name)
	case role == "" && !p.Paused, role != "" && !p.Pauses(r): // Pauses reports whether the role is paused
		err = api.Conflict.Errorf("%s is not paused, or was resumed meanwhile: weir pause it", target)
	}
	return quiesce.InFlightRequest{Pipeline: name, Role: role, PausedAt: p.PausedAt}, err // PausedAt identifies the pause by its Raft index
}

// pausedRoleHint returns a suffix for the timeout message that names another paused step or sink, where records could
// wait forever. It returns "" if there is none.
func pausedRoleHint(s *state.State, req quiesce.InFlightRequest) string {
	p, _ := s.Pipeline(req.Pipeline)
	for _, r := range p.Roles {
		if r.Name != req.Role && r.Kind != topology.KindTap && p.Pauses(r) {
			return fmt.Sprintf("; %s/%s is paused too, and accepts no records", p.Name, r.Name)
		}
	}
	return ""
}
