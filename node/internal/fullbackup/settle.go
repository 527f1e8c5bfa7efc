package fullbackup

import (
	"fmt"
	"slices"

	"weir/consensus/state"
	"weir/internal/roleconfig"
	"weir/node/api"
	"weir/stream"
	"weir/stream/wire"
	"weir/topology"
)

// This file decides what a backup holds next, and whether a cluster state can be saved. It is pure.

// roleLabel returns what messages and reports call a role.
func roleLabel(key roleconfig.Key) string {
	if key.Role == "" {
		return "a replay of pipeline " + key.Pipeline
	}
	return "role " + key.Pipeline + "/" + key.Role
}

// nextHolds returns the sources to hold next: those whose upstream sources are all held, and have nothing in flight.
//
// The output of a stateful role must be held because a window also closes by the clock. It cannot be held any sooner,
// because the role may ack its input only after its output has been acked.
func nextHolds(pipelines []state.Pipeline, held map[roleconfig.Key]bool, inFlight map[string]int) (next []roleconfig.Key) {
	for _, p := range pipelines {
		keyOf := func(role string) roleconfig.Key { return roleconfig.Key{Pipeline: p.Name, Role: role} }
		isSettled := func(role string) bool { return held[keyOf(role)] && inFlight[roleLabel(keyOf(role))] == 0 }
		isActiveSource := func(role string) bool {
			r, _ := p.Role(role)
			return r.Kind.IsSource() && !isSettled(role)
		}
		if !held[keyOf("")] {
			next = append(next, keyOf(""))
		}
		for _, r := range p.Roles {
			if !r.Kind.IsSource() || held[keyOf(r.Name)] {
				continue
			}
			if r.Kind == topology.KindTap || isSettled("") && !slices.ContainsFunc(p.Upstream(r.Name), isActiveSource) {
				next = append(next, keyOf(r.Name))
			}
		}
	}
	return next
}

// savedState returns the part of s that a full backup contains.
func savedState(s *state.State) *state.State {
	saved := s.BackupContent()
	saved.ResponseCache = s.ResponseCache
	return saved
}

// part is what a backup saves at one moment: one pipeline with shards, or everything that the earlier parts lack.
type part struct {
	held    string   // the pipeline with shards; "" in the last part
	earlier []string // the pipelines of the earlier parts
}

func nextPart(s *state.State, earlier []string) part {
	for _, p := range s.BackupContent().Pipelines {
		if len(p.Shards) > 0 && !slices.Contains(earlier, p.Name) {
			return part{p.Name, earlier}
		}
	}
	return part{"", earlier}
}

// selectFrom returns what the part saves of s.
func (pt part) selectFrom(s *state.State) *state.State {
	saved := savedState(s)
	saved.Pipelines = slices.DeleteFunc(saved.Pipelines, func(p state.Pipeline) bool {
		return pt.held != "" && p.Name != pt.held || slices.Contains(pt.earlier, p.Name)
	})
	if pt.held != "" {
		saved.ResponseCache = nil
	}
	return saved
}

// waitingRolesHint names the roles at which the records in flight have stopped, given the edges that they are on.
func waitingRolesHint(p state.Pipeline, busy []topology.Edge) (hint string) {
	for _, r := range p.Roles {
		receives := slices.ContainsFunc(busy, func(e topology.Edge) bool { return e.To == r.Name })
		sends := slices.ContainsFunc(busy, func(e topology.Edge) bool { return e.From == r.Name })
		if r.Kind != topology.KindTap && p.Pauses(r) {
			hint += fmt.Sprintf("; role %s/%s is paused", p.Name, r.Name)
		} else if receives && !sends {
			hint += fmt.Sprintf("; they wait at role %s/%s", p.Name, r.Name)
		}
	}
	return hint
}

// checkSavable returns an error if some state of s is out of a backup's reach.
func checkSavable(s *state.State) error {
	for _, p := range savedState(s).Sharded() {
		if p.IsEnding() {
			return api.NotYet.Errorf("pipeline %s is still draining what an edit has removed: try again afterwards", p.Name)
		}
		for _, r := range p.Roles {
			if p.NeedsSpool(r.Name) {
				return api.NotYet.Errorf("role %s/%s keeps its state in local files, which a backup cannot read: "+
					"back up when it holds no input, or set copies: 2 on it and start it over", p.Name, r.Name)
			}
		}
		for _, c := range p.Claims {
			// The log's copy of such a history may be older than the shards.
			hasLocalHistory := len(c.ReadHistory) > 0 && !c.Shared && !c.Done && c.Holder != "" && !s.HasLeft(c.Holder, c.Boot)
			if _, inRoster := s.Node(c.Holder); hasLocalHistory && !inRoster && len(p.Shards) > 0 {
				return api.NotYet.Errorf("node %s has the read history of role %s/%s, and is down: "+
					"start it, or give it up with weir cluster evict", c.Holder, p.Name, c.Role)
			}
		}
		for _, sh := range p.Shards {
			if _, inRoster := s.Node(sh.Owner.Node); sh.HasContent() && !inRoster {
				return api.NotYet.Errorf("node %s has %s, and is down: start it", sh.Owner.Node, describeShard(p.Name, sh))
			}
		}
	}
	return nil
}

// checkJobsEnded returns an error if a job's record is acked, and so may be part of some state, while the job is still
// open. A restore would run that job again.
func checkJobsEnded(s *state.State) error {
	for _, p := range s.Pipelines {
		if p.Jobs == nil || len(p.Shards) == 0 {
			continue
		}
		for _, c := range p.Claims {
			isAcked := func(job *state.Job) bool { return job.Number <= p.Jobs.Base()+c.Next }
			if r, _ := p.Role(c.Role); r.Jobs != nil && slices.ContainsFunc(p.Jobs.Open, isAcked) {
				return fmt.Errorf("role %s/%s has jobs whose end is not recorded yet", p.Name, c.Role)
			}
		}
	}
	return nil
}

// shardsOwnedBy returns the shards of which a node must take snapshots.
func shardsOwnedBy(s *state.State, id topology.NodeID) (shards []shardRequest) {
	for _, p := range s.Sharded() {
		for _, sh := range p.Shards {
			if sh.HasContent() && sh.Owner.Node == id {
				shards = append(shards, shardRequest{p.Name, sh, upstreamCheckpoints(p, sh.Role)})
			}
		}
	}
	return shards
}

// upstreamCheckpoints returns the checkpoints from which the taps upstream of a role would resume.
func upstreamCheckpoints(p state.Pipeline, role string) (marks []wire.LowWater) {
	upstream := p.Upstream(role)
	for _, c := range p.Claims {
		if r, _ := p.Role(c.Role); r.Kind == topology.KindTap && !c.Done && slices.Contains(upstream, c.Role) {
			marks = append(marks, wire.LowWater{Source: stream.SourceID(p.Name, c.Role, c.Partition), Gen: c.Gen, Next: c.Next})
		}
	}
	return marks
}
