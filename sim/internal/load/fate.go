package load

import (
	"slices"

	"weir/internal/base/draw"
	"weir/sim/internal/check"
	"weir/topology"
)

// This file decides the fate of each record in a simulation: what happens to it at each role. The fate is a pure function
// of the seed, the record's number and its path. A path lists the roles that the record has passed, as in "source>work".
// The simulated handlers carry out the fates, and the checkers learn of the same fates through Workload.Expect.
//
// The random choices are hashes, from package draw: Hash hashes a string, Mix hashes two numbers, and Unit scales a
// hash to [0, 1). A small constant as the second argument of Mix only makes one choice independent of the others.

// secondOutputSuffix follows a role's name in the path of its second output for one input, as in "source>work+".
const secondOutputSuffix = "+"

// planFate decides whether a record fails, hangs, crashes its node, is dropped or is doubled at role r, which is the
// last role of path.
func (w *Workload) planFate(r Role, number uint64, path string) (f check.Fate) {
	// A merge dead-letters a record immediately if a branch that it needs has dropped the record, and so has sent it a
	// tombstone instead of a part.
	if r.Assembly == topology.AssemblyParts && w.mergeTombstoneReason(r, number, path, nil) == tombstoneDropped {
		return check.Fate{Poison: true, AtOnce: true} // a permanent failure without retries
	}
	recordHash := draw.Mix(draw.Mix(w.seed, number), draw.Hash(path))
	// r.Runs is the length of a streak: that many consecutive records share streakHash, and so fail together.
	streakHash := draw.Mix(draw.Mix(w.seed, number/uint64(max(r.Runs, 1))), draw.Hash(path))
	// r.Fails, r.Poisons, r.Hangs, r.Kills, r.Pairs and r.Drops are the fractions of records with each behavior.
	switch u := draw.Unit(draw.Mix(streakHash, 1)); {
	case u < r.Fails: // a transient failure: a later attempt succeeds
		f.Fails = 1 + int(draw.Mix(recordHash, 2)%(maxAttempts-1)) // how many attempts fail
	case u < r.Fails+r.Poisons:
		f.Poison = true
		f.AtOnce = r.Kind == topology.KindSink || draw.Mix(recordHash, 4)%3 == 0 // whether to skip the retries
	case u < r.Fails+r.Poisons+r.Hangs:
		f.Hangs = true
	case u < r.Fails+r.Poisons+r.Hangs+r.Kills:
		f.Kills = true // the record crashes its node
	default:
		f.Pair = draw.Unit(draw.Mix(recordHash, 3)) < r.Pairs // the role emits two outputs
	}
	// None means that the role emits no output. It is set for the role that drops this record, unless the record is
	// Hopeless, which means that every attempt fails anyway.
	f.None = r.Drops > 0 && w.droppingRole(number) == r.Name && !f.Hopeless()
	return f
}

// droppingRole returns the one role that emits nothing for a record, or "" if there is none. If several roles could
// drop the same record, a merge might get no part at all, and its dead letter would lack the body that identifies the
// record.
func (w *Workload) droppingRole(number uint64) string {
	hash := draw.Mix(w.seed, draw.Mix(number, draw.Hash("drop")))
	r := w.pipeline.Roles[hash%uint64(len(w.pipeline.Roles))]
	// Each role is picked for only one in len(w.roles) records. Multiplying by that number lets it drop its full fraction.
	if draw.Unit(draw.Mix(hash, 1)) < w.roles[r.Name].Drops*float64(len(w.roles)) {
		return r.Name
	}
	return ""
}

// expectedOutcomes returns, by tap, the tree that describes where its records must end up.
func (w *Workload) expectedOutcomes() map[string]check.Outcome {
	byTap := make(map[string]check.Outcome)
	for _, r := range w.pipeline.Roles {
		if r.Kind == topology.KindTap {
			byTap[r.Name] = w.roleOutcome(r, r.Name)
		}
	}
	return byTap
}

// deadLetterPathID returns the ID by which the checks know a dead letter that the last role of path creates
// (check.Outcome.Letter).
func deadLetterPathID(path string) uint64 { return draw.Hash("dead " + path) }

// roleOutcome returns what must happen to a record that reaches role r, which is the last role of path. It covers the
// cases in which r emits no output or two outputs.
func (w *Workload) roleOutcome(r topology.Role, path string) check.Outcome {
	o := w.outputOutcome(r, path)
	role := w.roles[r.Name]
	if role.Drops > 0 || r.Assembly == topology.AssemblyParts {
		// Nothing reports whether the role emits no output for record n. That is the case if it drops the record, or if it is a
		// merge and a branch has dead-lettered the record.
		o.Nothing = func(n uint64, deadIDs []uint64) bool {
			return w.planFate(role, n, path).None || r.Assembly == topology.AssemblyParts && w.mergeTombstoneReason(role, n, path, deadIDs) == tombstoneDeadLetter
		}
	}
	if role.Pairs > 0 {
		o.Mixed = w.mayReorderOutputs // the two outputs may be swapped on a retry
		second := w.outputOutcome(r, path+secondOutputSuffix)
		o.Second = &second
		o.Paired = func(n uint64) bool { return w.planFate(role, n, path).Pair }
	}
	return o
}

// outputOutcome returns what must happen to one output of role r, or to one record that r writes if it is a sink.
func (w *Workload) outputOutcome(r topology.Role, path string) check.Outcome {
	o := check.Outcome{Path: path, Letter: deadLetterPathID(path)}
	if r.Kind == topology.KindSink || r.Kind == topology.KindWhole {
		o.Leaf = draw.Hash(path) // Leaf is the ID of a final output: what the sink, or the whole-input role's spool, writes.
	}
	var next []check.Outcome
	// nextRoles returns the roles that handle r's output. Its second argument would name a merge whose branches it should
	// follow. With "", each merge comes directly after its fork, as it does in a path.
	for _, name := range w.nextRoles(r.Name, "") {
		to, _ := w.pipeline.Role(name)
		child := w.roleOutcome(to, path+">"+name)
		edge := topology.Edge{From: r.Name, To: name}
		child.Lossy = w.pipeline.LossyOf(edge) != "" // LossyOf returns the drop policy, which only a lossy edge has
		// A scenario may remove an optional role from the graph and add it again, so a record may or may not pass through it.
		// nextRoles skips such roles. If it has skipped one here, the graph has no direct edge between the two roles, and Detour
		// is set. Detour tells the checkers that a resent record may have taken the other route, and so have a different ID.
		//
		// A merge, which is a role with an entry in forkOf, needs no Detour, because its output always has the ID of its fork.
		child.Detour = w.forkOf[name] == "" && !slices.Contains(w.pipeline.Graph.Edges, edge)
		next = append(next, child)
	}
	if r.Send == topology.SendSplit {
		o.One = next // each record takes one of the edges
	} else {
		o.All = next // each record takes all edges
	}
	return o
}
