package admin

// A version of a shipped role that cannot load must not replace one that works, so it is tried before it is proposed:
//
//  1. The node that got the revision requests a load of each changed role from all nodes that would run it.
//  2. Each of those fetches the files, builds the environment, and loads the program in a process that gets no record.
//  3. The first success lets the revision proceed. If every node fails, or there is none, the revision is rejected.
//  4. After a rejection, or if the client has gone, the loads that are still running are canceled.
//
// The Raft log is not involved. A lost leader, a lost node or an interrupted command therefore leaves the previous version in
// place, and there is nothing to roll back. The other nodes switch once they have loaded the version too; see package runner.

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"weir/consensus/state"
	"weir/gossip"
	"weir/internal/step"
	"weir/node/api"
	"weir/node/internal/peers"
	"weir/topology"
)

const (
	// loadCall is the peer call of step 1. Its response is why the role cannot load, or "". A load outlasts an abandoned
	// call, because the node needs its result if the revision proceeds.
	loadCall = "ship/load"
	// cancelLoadsCall is the peer call of step 4. Its argument is a loadRequest.CheckID.
	cancelLoadsCall = "ship/cancel-loads"
	// cancelLoadsTimeout limits how long a node that does not respond can delay a rejection.
	cancelLoadsTimeout = 2 * time.Second
	// admissionTimeout limits how long a joining node that the leader does not admit can delay the check.
	admissionTimeout = 5 * time.Second
)

type loadRequest struct {
	Pipeline topology.Pipeline `json:"pipeline"`
	Role     string            `json:"role"`
	CheckID  string            `json:"check_id"` // shared by the requests of one checkRolesLoad
}

// serveLoad lets a client wait for the loads, which may take longer than a plain request may. Apply then finds them done.
func (a *Admin) serveLoad(ctx context.Context, in *revisionRequest, send func(...api.Loaded) error) error {
	p := in.Body.Pipeline
	p.Name = in.Pipeline
	if err := p.Validate(); err != nil {
		return api.BadConfig.Errorf("%s", err.Error())
	}
	return api.SendWhenDone(send, func() (api.Loaded, error) {
		a.awaitJoiningNodes(ctx, p)
		if err := checkRolesHaveNodes(a.cfg.Consensus.State(), p); err != nil {
			return api.Loaded{}, err
		}
		return a.checkRolesLoad(ctx, p)
	})
}

// awaitJoiningNodes waits until the roster has the live nodes that would run p's changed roles. The leader admits a node a
// moment after gossip has found it, so a command that directly follows the node's start would otherwise overlook it.
func (a *Admin) awaitJoiningNodes(ctx context.Context, p topology.Pipeline) {
	ctx, cancel := context.WithTimeout(ctx, admissionTimeout+a.cfg.Slack()+a.cfg.Consensus.CommitSlack())
	defer cancel()
	for {
		stateChanged, membersChanged := a.cfg.Consensus.Changed(), a.cfg.Gossip.Changed()
		if !hasJoiningNode(a.cfg.Consensus.State(), a.cfg.Gossip.Members(), p) {
			return
		}
		select {
		case <-stateChanged:
		case <-membersChanged:
		case <-ctx.Done():
			return
		}
	}
}

// hasJoiningNode reports whether a member that would run one of p's changed roles has yet to be admitted to the roster.
func hasJoiningNode(s *state.State, members []gossip.Member, p topology.Pipeline) bool {
	old, _ := s.Pipeline(p.Name)
	roles := rolesToLoad(old, p)
	return slices.ContainsFunc(members, func(m gossip.Member) bool {
		entry, inRoster := s.Node(m.ID)
		isAdmitted := inRoster && entry.Boot >= m.Boot
		isInOtherCluster := m.LogID != 0 && m.LogID != s.LogID
		if isAdmitted || isInOtherCluster || m.State != gossip.StateAlive || s.HasLeft(m.ID, m.Boot) {
			return false
		}
		return slices.ContainsFunc(roles, func(r topology.Role) bool { return isShippedTo(topology.Node{ID: m.ID, Tags: m.Tags}, r) })
	})
}

// rolesToLoad returns the shipped roles that p changes. A run, which has an Owner, has no previous version to protect.
func rolesToLoad(old state.Pipeline, p topology.Pipeline) []topology.Role {
	return slices.DeleteFunc(slices.Clone(p.Roles), func(r topology.Role) bool {
		prev, _ := old.Role(r.Name)
		isRunning := prev.Spec == r.Spec && old.Bundle == p.Bundle && old.Failed == nil
		return r.Spec == "" || isRunning || p.Owner != ""
	})
}

// checkRolesHaveNodes returns an error if p changes a shipped role whose new version no node in the roster would run. A node
// that has the role from its own file keeps that version, unless the role is a built-in step, whose settings are in the log.
func checkRolesHaveNodes(s *state.State, p topology.Pipeline) error {
	old, _ := s.Pipeline(p.Name)
	for _, r := range rolesToLoad(old, p) {
		kind := step.KindOfRole(r)
		isBuiltIn := kind.Name != "" && !kind.UserCode
		takesVersion := func(n topology.Node) bool { return isShippedTo(n, r) || isBuiltIn && n.Serves(p.Name, r.Name) }
		if !slices.ContainsFunc(s.Roster, takesVersion) {
			flags := strings.Join(append([]string{"--allow-exec"}, r.Needs...), " --tag ")
			return api.BadConfig.Errorf("nothing was changed, since no node takes the shipped role %s: start one with %s, and apply again", r.Name, flags)
		}
	}
	return nil
}

// checkRolesLoad returns an error if a shipped role that p changes loads on none of the nodes that would run it.
func (a *Admin) checkRolesLoad(ctx context.Context, p topology.Pipeline) (api.Loaded, error) {
	loaded := api.Loaded{Pipeline: p.Name}
	s := a.cfg.Consensus.State()
	old, _ := s.Pipeline(p.Name)
	p.Version = old.Version + 1
	checkID := rand.Text()
	for _, r := range rolesToLoad(old, p) {
		var ids []topology.NodeID
		for _, n := range s.Roster {
			if isShippedTo(n, r) {
				ids = append(ids, n.ID)
			}
		}
		if err := a.awaitFirstLoad(ctx, ids, loadRequest{p, r.Name, checkID}); err != nil {
			peers.AskAll[struct{}](context.WithoutCancel(ctx), a.cfg.Peers, a.cfg.Peers.Roster(), cancelLoadsCall, checkID, cancelLoadsTimeout)
			return loaded, err
		}
	}
	return loaded, nil
}

// awaitFirstLoad returns nil as soon as one of the nodes has loaded the role, or if there are no nodes.
func (a *Admin) awaitFirstLoad(ctx context.Context, ids []topology.NodeID, req loadRequest) error {
	errLoaded := errors.New("another node has loaded the role")
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	failures, silences := make([]error, len(ids)), make([]error, len(ids))
	var group sync.WaitGroup
	for i, id := range ids {
		group.Go(func() { // ends with ctx, the node's limit for a build or a load, or the connection
			reason, err := peers.AskOne[string](ctx, a.cfg.Peers, id, loadCall, req)
			switch {
			case err != nil:
				silences[i] = api.Unavailable.Errorf("nothing was changed, since no node has confirmed that role %s loads: %v; apply again", req.Role, err)
			case reason != "":
				failures[i] = api.BadConfig.Errorf("nothing was changed, since role %s does not load on %s: %s", req.Role, id, reason)
			default:
				cancel(errLoaded)
			}
		})
	}
	if group.Wait(); context.Cause(ctx) == errLoaded {
		return nil
	}
	return cmp.Or(cmp.Or(failures...), cmp.Or(silences...))
}

// handleLoad serves loadCall.
func (a *Admin) handleLoad(ctx context.Context, req loadRequest) (reason string, _ error) {
	r, _ := req.Pipeline.Role(req.Role)
	if a.cfg.Runner.CheckLoad == nil {
		return "", api.Unavailable.Errorf("node %s runs without --allow-exec", a.cfg.Self.ID)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	a.trialLoads.Store(&req, cancel)
	defer a.trialLoads.Delete(&req)
	switch err := a.cfg.Runner.CheckLoad(ctx, req.Pipeline, r); {
	case errors.Is(err, context.Canceled) || ctx.Err() != nil:
		return "", api.ErrLeft
	case err != nil:
		return err.Error(), nil
	}
	return "", nil
}

// handleCancelLoads serves cancelLoadsCall.
func (a *Admin) handleCancelLoads(_ context.Context, checkID string) (struct{}, error) {
	for req, cancel := range a.trialLoads.Range {
		if req.(*loadRequest).CheckID == checkID {
			cancel.(context.CancelFunc)()
		}
	}
	return struct{}{}, nil
}
