package report

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"weir/consensus"
	"weir/internal/base/fieldpath"
	"weir/node/api"
	"weir/topology"
)

// Pipeline sums up a pipeline. silent lists roles whose nodes do not answer, as sentences for the user.
func (v Survey) Pipeline(s *consensus.State, p consensus.Pipeline, silent []string) api.Pipeline {
	out := api.Pipeline{
		Name: p.Name, Version: p.Version, Graph: p.Graph.String(), Roles: p.Graph.Roles(), State: "running", Paused: Paused(p), Ending: ending(p),
		Taps: v.partitions(s, p), Missing: v.missing(p.Pipeline), Dead: v.deadLetters(s, p.Name), Sick: v.sickNodes(s, p), FailingRoles: v.failingRoles(p.Name),
	}
	out.Schedule = Schedule(p)
	out.Watermarks = v.watermarks(p)
	out.Calls = v.calls(p.Pipeline)
	out.Shards = Shards(s, p)
	out.NoCopy = noCopy(p, out.Shards)
	ends, undone := make(map[string]bool), slices.ContainsFunc(out.Taps, func(t api.Tap) bool { return !t.Done })
	waits := slices.Concat(stranded(s, p), silent, v.unstoredAnswers(s, p))
	behindLossy := p.LossyRoles()
	var harmless []string // These waits hold up no other role.
	for id, r := range v.rolesOf(p.Name) {
		_, admitted := s.Node(id)
		works := admitted || v.Answered[id] && !v.Last[id].Draining // its report may be newer than s
		role, known := p.Role(r.Role)
		if known {
			count(&out, role.Kind, r)
		}
		if r.Past {
			continue
		}
		if admitted {
			harmless = append(harmless, onNode(id, r.LossyLinks)...)
		}
		switch {
		case !admitted && !v.Answered[id]: // What a node waited for has ended with it.
		case behindLossy[r.Role], r.DeadWaits == "" && replaced(s, p, out.Sick, r.Role, id):
			harmless = append(harmless, r.waiting(id, admitted)...)
		default:
			waits = append(waits, r.waiting(id, admitted)...)
		}
		switch {
		case !known:
		case r.Tap && !works && !r.Done && !v.claimedSinceStart(p, r.Role, id): // The node may have yet to look for new input.
		case r.Tap && !r.Done && v.goneForGood(s, p, id): // Its input has not ended, though it is retired.
		case r.Tap:
			ends[r.Role] = true
			undone = undone || works && !r.Done // it may see partitions that are not in the log yet
		case role.Kind == topology.KindSink:
			if r.Begun {
				ends[r.Role] = true
			}
			undone = undone || works && !r.Begun
		}
	}
	needed, lossy := splitLossy(p.Pipeline)
	switch why := cmp.Or(v.absent(s, needed), strings.Join(waits, "; ")); {
	case p.Failed != nil:
		out.State, out.Reason, out.ExitCode, out.GoesOn = "failed", p.Failed.Reason, p.Failed.ExitCode, s.GoesOn(p)
	case len(ends) > 0 && len(ends) == endRoles(p.Pipeline) && !undone && !p.BetweenRuns():
		out.State = "finished"
	case p.Removed:
		out.State, out.Reason = "ending", strings.Join(append([]string{"it is removed when nothing is in flight"}, waits...), "; ")
	case len(out.Paused) > 0:
		out.State = "paused"
		out.Reason = "weir resume " + strings.Join(out.Paused, ", weir resume ")
	case p.BetweenRuns():
		out.State, out.Reason = "scheduled", v.absent(s, needed)
	case why != "":
		out.State, out.Reason = "waiting", why
	default:
		out.Reason = cmp.Or(v.absent(s, lossy), strings.Join(harmless, "; "), v.unfit(s, p), v.longWrites(s, p.Name),
			v.atRate(p), v.gathering(p), v.buffering(p))
	}
	out.InSinceMS, out.OutSinceMS = v.countedSince(p)
	addLags(&out)
	v.addProgress(&out, p.Pipeline)
	return out
}

// failingRoles returns the roles that have failed lines, and have had no success on any node, sorted.
func (v Survey) failingRoles(pipeline string) []string {
	failed := make(map[string]bool)
	succeeded := make(map[string]bool)
	for _, r := range v.rolesOf(pipeline) {
		switch {
		case !r.NoSuccess:
			succeeded[r.Role] = true
		case r.FailedLines > 0:
			failed[r.Role] = true
		}
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(failed)), func(role string) bool { return succeeded[role] })
}

// splitLossy returns the pipeline twice: with the roles that its taps wait for, and with those behind a lossy edge.
func splitLossy(p topology.Pipeline) (needed, lossy topology.Pipeline) {
	needed, lossy = p, p
	behind := p.LossyRoles()
	needed.Roles = slices.DeleteFunc(slices.Clone(p.Roles), func(r topology.Role) bool { return behind[r.Name] })
	lossy.Roles = slices.DeleteFunc(slices.Clone(p.Roles), func(r topology.Role) bool { return !behind[r.Name] })
	return needed, lossy
}

// absent says which roles run on no node, and why; "": all run.
func (v Survey) absent(s *consensus.State, p topology.Pipeline) string {
	p.Unfit = nil // such nodes say themselves why they do not run a role
	if lacking := Unserved(s, p); len(lacking) > 0 {
		return "no node serves " + strings.Join(lacking, ", ")
	}
	return strings.Join(v.idlers(s, p), "; ")
}

// count adds the counts of a role on one node.
func count(out *api.Pipeline, kind topology.Kind, r Role) {
	out.ErrLost += r.ErrLost
	out.FailedLines += r.FailedLines
	out.Deduped += r.Deduped
	out.Nondeterministic += r.Others
	switch {
	case kind == topology.KindWhole: // what it reads and writes is neither the pipeline's input nor its output
	case r.Tap:
		out.RecordsIn += r.Records
		out.LinesIn += r.Lines
		out.BytesIn += r.Bytes
	case kind == topology.KindSink:
		out.RecordsOut += r.Records
		out.LinesOut += r.Lines
		out.BytesOut += r.Written
		out.Duplicates += r.Dups
	}
}

// idlers says why roles that nodes serve run on none of them.
func (v Survey) idlers(s *consensus.State, p topology.Pipeline) (why []string) {
	logged, _ := s.Pipeline(p.Name)
	awaited := func(sh consensus.Shard) bool { return AwaitedFor(logged, sh, s.Roster) != "" }
	for _, role := range p.Roles {
		if slices.ContainsFunc(logged.ShardsOf(role.Name), awaited) { // Its nodes stand by, and orphanedShards names the cause.
			continue
		}
		runs := false
		var reasons []string
		for _, id := range slices.Sorted(maps.Keys(v.Last)) {
			_, admitted := s.Node(id)
			if !admitted && !v.Answered[id] { // The last report of a node that is gone says nothing of the present.
				continue
			}
			runs = runs || slices.ContainsFunc(v.Last[id].Roles, func(r Role) bool { return !r.Past && r.Pipeline == p.Name && r.Role == role.Name })
			if text, idle := v.Last[id].Idle[p.Name+"/"+role.Name]; idle {
				reasons = append(reasons, fmt.Sprintf("role %s does not run on %s: %s", role.Name, id, text))
			}
		}
		if !runs {
			why = append(why, reasons...)
		}
	}
	return why
}

// Paused lists the paused parts of a pipeline, by the names that weir resume takes.
func Paused(p consensus.Pipeline) (names []string) {
	if p.Paused {
		names = append(names, p.Name)
	}
	for _, role := range p.PausedRoles {
		names = append(names, p.Name+"/"+role)
	}
	return names
}

// ending lists the roles and edges that the newest version lacks, and that still have records in flight.
func ending(p consensus.Pipeline) (parts []string) {
	for _, r := range p.Leaving.Roles {
		parts = append(parts, "role "+r.Name)
	}
	for _, e := range p.Leaving.Edges {
		parts = append(parts, "edge "+e.String())
	}
	return parts
}

func endRoles(p topology.Pipeline) (n int) {
	for _, r := range p.Roles {
		if r.Kind.Reads() || r.Kind.Ends() {
			n++
		}
	}
	return n
}

// atRate names the roles whose rate limit holds up records; "" means none.
func (v Survey) atRate(p consensus.Pipeline) string {
	roles := make(map[string]bool)
	for id, r := range v.rolesOf(p.Name) {
		if r.RateLimited && v.Answered[id] {
			roles["role "+r.Role] = true
		}
	}
	if len(roles) == 0 {
		return ""
	}
	return fmt.Sprintf("as fast as the rate of %s allows", strings.Join(slices.Sorted(maps.Keys(roles)), " and "))
}

// missing lists the keys, columns and fields of aggregates that most lines lacked, over all nodes.
func (v Survey) missing(p topology.Pipeline) (most []api.Missing) {
	var sums []fieldpath.Count
	for _, r := range v.rolesOf(p.Name) {
		sums = fieldpath.SumCounts(sums, r.counts(p))
	}
	for _, c := range sums {
		if c.Most() {
			most = append(most, api.Missing{What: c.What, Lines: c.Lines, Missing: c.Missing, Near: c.Near})
		}
	}
	slices.SortFunc(most, func(a, b api.Missing) int { return strings.Compare(a.What, b.What) })
	return most
}

// counts returns the counts of the role's fields and of its edges' keys, under names that are unique in the pipeline.
func (r Role) counts(p topology.Pipeline) (counts []fieldpath.Count) {
	for _, c := range r.Fields {
		c.What += " of role " + r.Role
		counts = append(counts, c)
	}
	for _, e := range r.Edges {
		for _, k := range p.Keys {
			if e.From == k.Source() && e.To == k.To {
				e.Keys.What = fmt.Sprintf("the key %s of %s", k.Key, k.Edge)
				counts = append(counts, e.Keys)
			}
		}
	}
	return counts
}

// deadLetters counts the dead letters of a pipeline on all nodes that were not evicted, by role.
func (v Survey) deadLetters(s *consensus.State, pipeline string) (all []api.DeadLetters) {
	dead := make(map[string]int)
	for id, last := range v.Last {
		if s.GaveUp(id) {
			continue
		}
		for role, n := range last.Dead {
			if name, ok := strings.CutPrefix(role, pipeline+"/"); ok {
				dead[name] += n
			}
		}
	}
	for _, role := range slices.Sorted(maps.Keys(dead)) {
		all = append(all, api.DeadLetters{Role: role, Letters: dead[role]})
	}
	return all
}
