package simmodel

import (
	"context"
	"slices"
	"strings"

	"weir/consensus"
	"weir/internal/plan"
	"weir/internal/state"
	"weir/internal/state/operator"
	"weir/internal/state/shardhost"
	keyed "weir/internal/state/store"
	"weir/stream"
	"weir/topology"
)

// This file is about roles with state: how a run watches them, and when their rows may differ.

// HasState reports whether a role is a whole role, an aggregate or another step with state.
func (p *Pipeline) HasState(role string) bool { return p.plan.Kind(p.plan.StateOwner(role)).HasState() }

// Copied reports whether the state of a role has a copy if a second node serves it.
func (p *Pipeline) Copied(role string) bool { return p.plan.IsReplicated(role) }

// Portable reports whether a node on another machine can continue the work of a role.
func (p *Pipeline) Portable(role string) bool {
	if r := p.File.Roles[role]; r.Tap != nil {
		return r.Shared || recoveryOf(r.Tap) == retries
	}
	return !p.HasState(role) || p.Copied(role)
}

// watchShards has the run watch what each shard of a role takes.
func (s seat) watchShards(open host.Open) host.Open {
	return func(st keyed.Store, shard host.Shard) (stream.SpoolTap, stream.Sink, error) {
		tap, sink, err := open(st, shard)
		if err != nil {
			return nil, nil, err
		}
		s.run.mu.Lock()
		defer s.run.mu.Unlock()
		s.life.owned[s.role] = true
		input := &wholeInput{Sink: sink, seat: s, stored: true}
		if s.run.p.plan.Kind(s.role) != plan.KindOperator {
			return tap, input, nil
		}
		return tap, struct {
			stream.Sink
			state.StepSink
		}{input, sink.(state.StepSink)}, nil
	}
}

// passer stands in for a step with state where the input lacks the fields that it reads.
type passer struct{}

func openPasser(st keyed.Store, shard host.Shard) (stream.SpoolTap, stream.Sink, error) {
	return operator.New(st, passer{}, operator.Config{Role: shard.Role, Kept: shard.Kept, HasEdge: func(string) bool { return false }})
}

func (passer) Apply(_ context.Context, tx *operator.Tx, records []stream.Record) error {
	for i := range records {
		tx.Emit(stream.Out{Body: records[i].Body})
	}
	return nil
}

func (passer) Advance(context.Context, *operator.Tx) (bool, error) { return false, nil }

// runs reports whether a node with that ID is up. A node keeps its ID exactly if it keeps its data directory.
func (r *Run) runs(id topology.NodeID) bool {
	return slices.ContainsFunc(r.lives, func(l *life) bool { return l.id == id && !l.ended })
}

// stateLost is about a role whose only copy of some state has gone with its node.
func (r *Run) stateLost(role string) (c *cause) {
	for _, l := range r.lives {
		if r.runs(l.id) || c != nil && c.Loses {
			continue
		}
		orphaned := slices.ContainsFunc(r.end.Shards, func(sh consensus.Shard) bool {
			return sh.Role == role && sh.Owner.Node == l.id && sh.Owner.Store != 0 && !r.runs(sh.Backup.Node)
		})
		forgotten := l.owned[role] && r.end.Anew
		held, spooled := l.held[role]
		if !orphaned && !forgotten && !spooled {
			continue
		}
		rows := r.downstream(role)
		c = r.lostWith(l, role)
		c.allows = func(d *difference) bool {
			// A shard that the log knows never starts again empty. So its run stops, and no row is wrong.
			return d.input == 0 && rows(d) && (spooled || forgotten || d.Lost > 0 && r.end.Stuck != "")
		}
		c.stops = true
		c.Loses = held || !spooled
		c.shown = c.Loses
	}
	return c
}

// stateOutdated is about a pipeline that has failed because a recovery has made an old copy of its state the current one.
func (r *Run) stateOutdated() *cause {
	finding := Finding{Text: "a recovery has lost the last move of a role's state", Remedy: "recover on the node with the newest log", Loses: true}
	// The old owner has dropped its copy if the move that the log has lost was complete.
	outdated := strings.Contains(r.end.Stuck, "outdated copy of its state") || strings.Contains(r.end.Stuck, "the last copy of its state is lost")
	switch {
	case r.end.Rewound && outdated:
	case r.end.Split && outdated:
		finding.Text = "after a recovery, the old log and the new one have both moved a role's state"
		finding.Remedy = "start the lost voters only where they reach the recovered node"
	default:
		return nil
	}
	afterState := func(d *difference) bool {
		return slices.ContainsFunc(r.p.plan.Roles(), func(role string) bool { return r.p.HasState(role) && r.downstream(role)(d) })
	}
	return &cause{
		Finding: finding,
		allows:  func(d *difference) bool { return afterState(d) || d.Lost > 0 && !r.isAcked(d.root) },
		shown:   true,
		stops:   true,
	}
}

// lostWith says why the state of a role has not outlived a node.
func (r *Run) lostWith(l *life, role string) *cause {
	const inMemory = "loses its state when its node ends without a data directory"
	orCopy := ", or " + r.p.copyRemedy(r.p.written(role))
	switch name := r.p.written(role); {
	case l.durable && r.p.Copied(name) && len(r.cfg.Nodes[name]) > 1:
		return r.about(role, "has lost the last copy of its state", "replace a lost node before the next one fails", nil)
	case l.durable:
		return r.about(role, "has its state only on the disk of "+l.name, "keep its --data-dir on a disk that outlives the machine"+orCopy, nil)
	case !r.isUp(l.name):
		return r.about(role, inMemory, "give its node a --data-dir, on a disk that outlives the machine"+orCopy, nil)
	}
	return r.about(role, inMemory, dataDirRemedy, nil)
}

// stateRaces is about a step with state whose result depends on when its lines come.
func (r *Run) stateRaces(name string) *cause {
	p := r.p.plan
	if p.Kind(name) != plan.KindOperator || r.p.castOf(name) != castStep {
		return nil
	}
	upstream := p.Upstream(name)
	inputs := slices.DeleteFunc(slices.Clone(r.inputs), func(in *input) bool { return !upstream[in.role] })
	partitions := len(inputs) + p.ExtraPartitions(name)
	rows := r.downstream(name)
	switch traits := p.StepTraits(name); {
	case traits.DropsRepeats && partitions > 1:
		const remedy = "give lines with one key to one partition, or choose one with min_by in an aggregate"
		return r.about(name, "passes whichever line of a key comes first from its partitions", remedy, func(d *difference) bool {
			// Unless keys expire, each one passes exactly once.
			counted := !traits.Forgets && slices.ContainsFunc(p.OutEdges(name), func(e plan.OutEdge) bool { return e.To == d.role })
			return rows(d) && (!counted || d.dead || len(d.got.lines) == d.wanted)
		})
	case traits.Window == nil && partitions > 1:
		return r.about(name, "takes the lines of its partitions as they come", "give lines with one key to one partition", rows)
	case traits.Window == nil:
	case traits.Window.Idle > 0:
		return r.about(name, "takes a partition that a fault delays for idle", "raise idle", rows)
	case slices.ContainsFunc(inputs, func(in *input) bool { return in.recovery != resumes && in.opens > 1 }):
		return r.about(name, "begins a new watermark when a tap that cannot resume starts again", "use a tap that resumes, such as file or kafka", rows)
	}
	return nil
}
