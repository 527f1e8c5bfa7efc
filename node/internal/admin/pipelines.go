package admin

import (
	"context"
	"strings"
	"time"

	"weir/consensus/state"
	"weir/internal/jobs"
	"weir/node/api"
	"weir/node/internal/names"
	"weir/node/internal/report"
	"weir/topology"
)

// pauseApplyTimeout is how long Pause waits for a committed pause to reach this node's copy of the state, even on a busy
// machine. Pause must not return earlier, because a client's next call is Admin.Quiesce, which waits until no records
// are in flight. That call fails unless this node already sees the pipeline as paused.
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
	// Wait until the entry is applied locally, even if it changes nothing. Each pause or resume carries the Raft index that
	// its proposer had applied, and is rejected if another pause or resume came after that index. Without the wait, this
	// node's next command could carry an index from before this one.
	proposer := a.proposer
	// Wait is the proposer's timeout. Slack extends it while the machine is overloaded.
	proposer.Wait = pauseApplyTimeout + a.cfg.Slack()
	return proposer.Propose(ctx, state.Pause(name, role, paused, s.Index), func(cur *state.State) bool {
		p, _ := cur.Pipeline(name)
		return p.PausedAt > s.Index // PausedAt is the Raft index of the last pause or resume.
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
			"%s is paused: weir resume it first, so that the records in flight can finish", strings.Join(paused, " and "))
	}
	// p.Opened lists the output files that the sinks have opened, which stay on disk. The field Lose warns of data loss: it
	// names the whole-input roles that have not yet processed the input that they have collected.
	removed := api.Removed{Name: p.Name, Partitions: len(p.Claims), Files: len(p.Opened), Lose: p.Unfinished(), Jobs: jobs.BacklogLen(p)}
	// Count the pipeline's dead letters. Last has the latest status report of each node.
	for _, nodeReport := range a.monitor.pollNodes(ctx, s).Last {
		for role, count := range nodeReport.Dead {
			if strings.HasPrefix(role, p.Name+"/") {
				removed.Letters += count
			}
		}
	}
	err := a.proposer.Propose(ctx, state.Remove(p.Name, p.Version), func(s *state.State) bool {
		p, exists := s.Pipeline(p.Name)
		return !exists || p.Removed
	})
	if err != nil || !r.Abandon {
		return removed, err
	}
	// The caller abandons the records in flight. Settle marks the drain as finished, which completes the removal.
	return removed, a.proposer.Propose(ctx, state.Settle(p.Name, p.Version), func(s *state.State) bool {
		_, exists := s.Pipeline(p.Name)
		return !exists
	})
}
