package admin

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"weir/gossip"
	"weir/node/api"
	"weir/node/internal/peers"
	"weir/topology"
)

const (
	// auditWait is how long a node waits for its programs to exit before it reports the audit as pending. It is short,
	// because the orchestrator waits as long.
	auditWait = 100 * time.Millisecond
	// auditRPCTimeout is how long a node may take to respond.
	auditRPCTimeout = time.Second
)

// Audit closes the stdin of a pipeline's long-running programs on all live nodes, lets them finish, and counts the
// responses of those in mode line. Call it when a run has no records left, and repeat the call while the result is
// pending. A later record starts a new process.
func (a *Admin) Audit(ctx context.Context, pipeline string) (sum api.Audit) {
	s := a.cfg.Consensus.State()
	p, _ := s.Pipeline(pipeline)
	ctx, cancel := a.cfg.Peers.WithTimeout(ctx, "", auditRPCTimeout+a.cfg.Slack())
	defer cancel()
	members := a.cfg.Gossip.Members()
	results := make([]api.Audit, len(members))
	var group sync.WaitGroup
	for i, m := range members {
		n, _ := s.Node(m.ID)
		runsProgram := func(r topology.Role) bool {
			return (r.Kind == topology.KindLine || r.Kind == topology.KindFrame) && p.ServedBy(n, r.Name)
		}
		if m.State != gossip.StateAlive || !slices.ContainsFunc(p.Roles, runsProgram) {
			continue
		}
		group.Go(func() { // bounded by the timeout
			result, err := peers.AskOne[api.Audit](ctx, a.cfg.Peers, m.ID, "audit", api.Place{Pipeline: pipeline})
			result.Pending = result.Pending || err != nil
			results[i] = result
		})
	}
	group.Wait()
	for _, result := range results {
		sum.Pending, sum.Failure = sum.Pending || result.Pending, cmp.Or(sum.Failure, result.Failure)
		sum.CloseFailure = cmp.Or(sum.CloseFailure, result.CloseFailure)
	}
	return sum
}

// handleAudit handles a peer's "audit" request.
func (a *Admin) handleAudit(ctx context.Context, target api.Place) (api.Audit, error) {
	ctx, cancel := context.WithTimeout(ctx, auditWait)
	defer cancel()
	return a.cfg.Runner.Audit(ctx, target.Pipeline), nil
}

// auditParams holds the parameters of POST /v1/pipelines/{pipeline}/audit.
type auditParams struct {
	Pipeline string `path:"pipeline"`
}

func (a *Admin) serveAudit(ctx context.Context, in *auditParams) (*api.Answer[api.Audit], error) {
	return api.Reply(a.Audit(ctx, in.Pipeline), nil)
}
