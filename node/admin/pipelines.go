package admin

import (
	"context"
	"strings"
	"time"

	"weir/consensus"
	"weir/internal/jobs"
	"weir/node/api"
	"weir/node/names"
	"weir/node/report"
	"weir/topology"
)

// pauseShownWait is how long a busy node may take to show its own pause. Quiesce refuses a pipeline that it does not see paused.
const pauseShownWait = 4 * time.Second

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
	// It waits for the entry even if that changes nothing. The log would otherwise refuse this node's next pause or resume as outdated.
	patient := a.proposer
	patient.Wait = pauseShownWait + a.cfg.Slack()
	return patient.Propose(ctx, consensus.Pause(name, role, on, s.Index), func(now *consensus.State) bool {
		p, _ := now.Pipeline(name)
		return p.PausedAt > s.Index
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
	if paused := report.Paused(p); len(paused) > 0 && p.Failed == nil && !r.Abandon {
		return api.Removed{}, api.Conflict.Errorf(
			"%s is paused: weir resume it first, so that what is in flight can end", strings.Join(paused, " and "))
	}
	out := api.Removed{Name: p.Name, Partitions: len(p.Claims), Files: len(p.Opened), Lose: p.Unfinished(), Jobs: jobs.BacklogLen(p)}
	for _, r := range a.monitor.survey(ctx, s).Last {
		for role, letters := range r.Dead {
			if strings.HasPrefix(role, p.Name+"/") {
				out.Letters += letters
			}
		}
	}
	err := a.proposer.Propose(ctx, consensus.Remove(p.Name, p.Version), func(s *consensus.State) bool {
		p, stays := s.Pipeline(p.Name)
		return !stays || p.Removed
	})
	if err != nil || !r.Abandon {
		return out, err
	}
	return out, a.proposer.Propose(ctx, consensus.Settle(p.Name, p.Version), func(s *consensus.State) bool {
		_, stays := s.Pipeline(p.Name)
		return !stays
	})
}
