package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/internal/roleconfig"
	"weir/node/api"
	"weir/node/internal/peers"
)

// Before --from-start deletes the state of a pipeline, the roles whose input cannot be read again emit what they hold.
// With the taps stopped, each of them is told that its input has ended, from upstream to downstream.

const (
	// endInputCall is the RPC that ends the input of a role on one node.
	endInputCall = "end-input"
	// flushStallTimeout is how long a flush waits for the records in flight, and then for each further ack of a role.
	flushStallTimeout = 30 * time.Second
)

type flushParams struct {
	Pipeline string   `path:"pipeline"`
	Roles    []string `query:"roles" doc:"the roles that emit what they hold, as at the end of their input"`
}

type endInputResponse struct {
	Finished int    // the role's partitions on the node whose entire output is acked
	Progress uint64 // changes with each ack
}

// serveFlush pauses a pipeline and flushes some of its roles. The pipeline stays paused, unless that fails.
func (a *Admin) serveFlush(ctx context.Context, in *flushParams, send func(...api.Quiescence) error) (err error) {
	before, _ := a.cfg.Consensus.State().Pipeline(in.Pipeline)
	if err := a.Pause(ctx, in.Pipeline, true); err != nil {
		return err
	}
	defer func() {
		if err != nil && !before.Paused {
			ctx := context.WithoutCancel(ctx)
			_ = a.Pause(ctx, in.Pipeline, false)      // If this fails too, weir status shows the pause.
			for _, role := range before.PausedRoles { // Resuming a pipeline resumes its roles too.
				_ = a.Pause(ctx, in.Pipeline+"/"+role, true)
			}
		}
	}()
	_ = send() // a keepalive; if the client has disconnected, ctx is canceled
	if err := a.FlushState(ctx, in.Pipeline, in.Roles); err != nil {
		return api.NotYet.Errorf("%v", err)
	}
	return send(api.Quiescence{Idle: true})
}

// FlushState makes roles with state emit what they hold, and waits until that is acked. The pipeline must be paused, or
// no node may serve its taps.
func (a *Admin) FlushState(ctx context.Context, pipeline string, roles []string) error {
	s := a.cfg.Consensus.State()
	p, _ := s.Pipeline(pipeline)
	if p.Failed != nil {
		if !s.Resumes(p) { // The state is lost already.
			return nil
		}
		err := a.proposer.Propose(ctx, state.Apply(p.Pipeline, p.Version), func(s *state.State) bool {
			resumed, _ := s.Pipeline(pipeline)
			return resumed.Version > p.Version
		})
		if err != nil {
			return err
		}
	}
	if p.Paused {
		settleCtx, cancel := context.WithTimeout(ctx, flushStallTimeout)
		defer cancel()
		if inFlight, err := a.awaitIdle(settleCtx, pipeline); inFlight != "" || err != nil {
			return cmp.Or(err, errors.New(inFlight))
		}
	}
	upstreamFirst := func(x, y string) int { return cmp.Compare(len(p.Upstream(x)), len(p.Upstream(y))) }
	for _, role := range slices.SortedFunc(slices.Values(roles), upstreamFirst) {
		if err := flushRole(ctx, &a.cfg, roleconfig.Key{Pipeline: pipeline, Role: role}); err != nil {
			return err
		}
	}
	return nil
}

// flushRole ends the input of a role on all nodes, again and again, until all of its partitions have finished.
func flushRole(ctx context.Context, cfg *Config, key roleconfig.Key) error {
	var last endInputResponse
	for progressAt := time.Now(); ; {
		responses, silent := peers.AskAll[endInputResponse](ctx, cfg.Peers, cfg.Peers.Roster(), endInputCall, key, quiesceRPCTimeout+cfg.Slack())
		var sum endInputResponse
		for _, resp := range responses {
			sum.Finished += resp.Finished
			sum.Progress += resp.Progress
		}
		switch p, _ := cfg.Consensus.State().Pipeline(key.Pipeline); {
		case p.Failed != nil:
			return errors.New(p.Failed.Reason)
		case sum.Finished >= len(p.Partitions(key.Role)):
			return nil
		case sum != last:
			last, progressAt = sum, time.Now()
		case time.Since(progressAt) < flushStallTimeout:
		case len(silent) > 0:
			return fmt.Errorf("role %s cannot finish: node %s does not respond", key.Role, silent[0])
		default:
			return fmt.Errorf("role %s cannot finish, because it or a role after it is not running or is stuck", key.Role)
		}
		if err := wait.Sleep(ctx, quiescePollInterval); err != nil {
			return err
		}
	}
}

func (a *Admin) handleEndInput(_ context.Context, key roleconfig.Key) (resp endInputResponse, _ error) {
	resp.Finished, resp.Progress = a.cfg.Runner.EndInput(key)
	return resp, nil
}
