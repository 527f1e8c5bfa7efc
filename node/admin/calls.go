package admin

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"weir/consensus"
	"weir/gossip"
	"weir/node/api"
	"weir/node/names"
	"weir/node/report"
	"weir/topology"
)

// showWait is how long a call waits until this node sees the change that the leader made: many round trips.
const showWait = time.Second

// noCluster is why a node without a log refuses a call.
const noCluster = "this node belongs to no cluster yet: it waits for one of its seeds, or for weir cluster init"

// propose puts a command into the log. Then it waits up to showWait until this node shows the change, so that the next call sees it.
func (a *Admin) propose(ctx context.Context, c consensus.Command, shown func(*consensus.State) bool) error {
	err := a.cfg.Consensus.Propose(ctx, c)
	if errors.Is(err, consensus.ErrBusy) {
		return api.ErrBusy
	}
	if refusal, ok := errors.AsType[consensus.Refusal](err); ok {
		return api.NotYet.Errorf("%s", string(refusal))
	}
	if errors.Is(err, consensus.ErrNoLeader) {
		return a.leaderless()
	}
	if err != nil {
		return err
	}
	for timeout := time.After(showWait); ; {
		changed := a.cfg.Consensus.Moved()
		if shown(a.cfg.Consensus.State()) {
			return nil
		}
		select {
		case <-changed:
		case <-timeout:
			return nil // the log has the change: this node will show it
		case <-ctx.Done():
			return nil
		}
	}
}

// leaderless says at once why nothing can be changed while nobody leads. It counts the voters as gossip knows them.
func (a *Admin) leaderless() error {
	s := a.cfg.Consensus.State()
	there := 0
	for _, m := range a.cfg.Gossip.Members() {
		if m.Voter && m.State == gossip.StateAlive && slices.Contains(s.Voters, m.ID) {
			there++
		}
	}
	switch {
	case s.LogID == 0:
		return api.Unavailable.Errorf(noCluster)
	case a.cfg.Consensus.Quorum() || there > len(s.Voters)/2:
		return api.Unavailable.Errorf("there is no leader at this moment: try again")
	}
	return api.Unavailable.Errorf("there is no leader: NO QUORUM (%d/%d voters): the graph is frozen; "+
		"start the lost voters, or see weir cluster recover --help", there, len(s.Voters))
}

// Pause pauses or resumes a "pipeline" or a "pipeline/role". The taps of a paused pipeline read nothing; a paused role takes no
// records. The pause is in the log, so it outlives any node.
func (a *Admin) Pause(ctx context.Context, target string, on bool) error {
	s := a.cfg.Consensus.State()
	if err := names.Check(s, target); err != nil {
		return err
	}
	name, role, _ := strings.Cut(target, "/")
	pipeline, _ := s.Pipeline(name)
	if r, _ := pipeline.Role(role); !on && pipeline.Paused && r.Kind == topology.KindTap {
		return api.Conflict.Errorf("pipeline %s is paused as a whole, and its taps with it: weir resume %s", name, name)
	}
	return a.propose(ctx, consensus.Pause(name, role, on, s.Index), func(s *consensus.State) bool {
		p, _ := s.Pipeline(name)
		if role == "" {
			return p.Paused == on
		}
		return slices.Contains(p.PausedRoles, role) == on
	})
}

// Remove ends a pipeline. Its taps stop, and the cluster forgets it when nothing is in flight. The answer counts what will be
// forgotten, and the dead letters that stay.
func (a *Admin) Remove(ctx context.Context, r api.Remove) (api.Removed, error) {
	s := a.cfg.Consensus.State()
	if strings.Contains(r.Name, "/") {
		return api.Removed{}, api.Invalid.Errorf(
			"%s is a role: only a whole pipeline can be removed; weir apply a file without the role", r.Name)
	}
	if err := names.Check(s, r.Name); err != nil {
		return api.Removed{}, err
	}
	p, _ := s.Pipeline(r.Name)
	if paused := report.Paused(p); len(paused) > 0 && p.Failed == nil {
		return api.Removed{}, api.Conflict.Errorf(
			"%s is paused: weir resume it first, so that what is in flight can end", strings.Join(paused, " and "))
	}
	out := api.Removed{Name: p.Name, Partitions: len(p.Claims), Files: len(p.Opened), Lose: p.Unfinished()}
	for _, r := range a.survey(ctx, s).Last {
		for role, letters := range r.Dead {
			if strings.HasPrefix(role, p.Name+"/") {
				out.Letters += letters
			}
		}
	}
	return out, a.propose(ctx, consensus.Remove(p.Name, p.Version), func(s *consensus.State) bool {
		p, stays := s.Pipeline(p.Name)
		return !stays || p.Removed
	})
}
