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

// pauseApplyTimeout is how long a busy node may take to apply a pause that it has proposed. Pause has to wait for that,
// because clients next call Admin.Quiesce, which waits for the records in flight. Quiesce rejects a pipeline that is
// not paused in the local state.
const pauseApplyTimeout = 4 * time.Second

// Pause pauses or resumes the target, which is "pipeline" or "pipeline/role". The taps of a paused pipeline read
// nothing, and a paused role accepts no records. The pause is stored in the Raft log, so it survives the loss of any
// node.
func (a *Admin) Pause(ctx context.Context, target string, paused bool) error {
	s := a.cfg.Consensus.State()
	if err := names.Check(s, target); err != nil {
		return err
	}
	name, role, _ := strings.Cut(target, "/")
	pipeline, _ := s.Pipeline(name)
	if r, _ := pipeline.Role(role); !paused && pipeline.Paused && r.Kind == topology.KindTap {
		return api.Conflict.Errorf("pipeline %s is paused as a whole, and its taps with it: weir resume %s", name, name)
	}
	// Wait until the entry is applied locally, even if it changes nothing. A pause command carries the index of the
	// state that it is based on, so this node's next pause or resume would otherwise be rejected as outdated.
	proposer := a.proposer
	// Slack is extra time that is allowed while the machine is overloaded.
	proposer.Wait = pauseApplyTimeout + a.cfg.Slack()
	return proposer.Propose(ctx, consensus.Pause(name, role, paused, s.Index), func(cur *consensus.State) bool {
		p, _ := cur.Pipeline(name)
		return p.PausedAt > s.Index // PausedAt is a Raft index
	})
}

// Remove removes a pipeline. Its taps stop, and the cluster deletes the pipeline once no records are in flight, or
// immediately if r.Abandon is set. The result counts what is deleted with it, and the dead letters that remain.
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
	// Files counts the files that the sinks have opened. Lose lists the unfinished whole-input roles, whose collected input
	// will be lost.
	out := api.Removed{Name: p.Name, Partitions: len(p.Claims), Files: len(p.Opened), Lose: p.Unfinished(), Jobs: jobs.BacklogLen(p)}
	// Count the pipeline's dead letters in the latest report of each node.
	for _, last := range a.monitor.pollNodes(ctx, s).Last {
		for role, count := range last.Dead {
			if strings.HasPrefix(role, p.Name+"/") {
				out.Letters += count
			}
		}
	}
	err := a.proposer.Propose(ctx, consensus.Remove(p.Name, p.Version), func(s *consensus.State) bool {
		p, exists := s.Pipeline(p.Name)
		return !exists || p.Removed
	})
	if err != nil || !r.Abandon {
		return out, err
	}
	// Settle declares that no records are in flight, which completes the removal.
	return out, a.proposer.Propose(ctx, consensus.Settle(p.Name, p.Version), func(s *consensus.State) bool {
		_, exists := s.Pipeline(p.Name)
		return !exists
	})
}
