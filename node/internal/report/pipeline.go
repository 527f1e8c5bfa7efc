package report

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"weir/consensus/state"
	"weir/internal/base/fieldpath"
	"weir/node/api"
	"weir/topology"
)

// Pipeline computes the status of one pipeline from the replicated state and from v, the result of polling all nodes
// for their reports. v.Last has the latest report of each node, and v.Answered the nodes that responded to this poll.
// Pipeline adds up the counters of all roles, and derives the pipeline's state. The first of these that applies wins:
//
//	failed     the replicated state records a failure
//	finished   all taps are done, and all sinks have opened their output
//	ending     the pipeline is being removed
//	paused     the pipeline or one of its roles is paused
//	scheduled  the pipeline is between two runs of its schedule
//	waiting    a role whose acks the taps need runs nowhere, or is waiting for something
//	running    none of the above
//
// The reason for the state "waiting" is built from messages that each say what one role is waiting for. The caller
// provides some of them in unreachable, one for each role whose nodes do not respond.
func (v Survey) Pipeline(s *state.State, p state.Pipeline, unreachable []string) api.Pipeline {
	// Ending lists the roles and edges that are draining, Missing the fields that most lines lack, Dead the dead letter
	// counts, and Unhealthy the unhealthy nodes.
	out := api.Pipeline{
		Name: p.Name, Version: p.Version, Graph: p.Graph.String(), Roles: p.Graph.Roles(), State: "running", Paused: Paused(p), Ending: drainingParts(p),
		Taps: v.partitionStatus(s, p), Missing: v.missingFields(p.Pipeline), Dead: v.deadLetterCounts(s, p.Name),
		Unhealthy: v.unhealthyNodes(s, p), FailingRoles: v.failingRoles(p.Name),
	}
	out.ReadsFiles = ReadsOnlyFiles(p.Pipeline)
	out.LongestFile = v.longestRunningFile(p.Name)
	out.StoreDetours = v.storeDetours(p.Name)
	out.RejectedRequests = v.rejectedRequests(p.Name)
	for _, r := range v.roleReports(p.Name) {
		out.EmptyGets += r.EmptyGets
	}
	out.Schedule = Schedule(p)
	out.Watermarks = v.roleWatermarks(p)
	out.Calls, out.NodeCalls = v.roleCalls(p.Pipeline), v.nodeCalls(p.Pipeline)
	out.EditedModules = v.editedModules(p.Name)
	out.Code = v.roleCode(s, p)
	out.Shards = Shards(s, p)
	out.NoCopy = describeUnderReplicated(p, out.Shards) // the shards that lack a backup
	// The pipeline has finished once every tap, sink and whole-input role is in confirmed, and nothing has set unfinished.
	// A role is added to confirmed when some node has a report of it that can be trusted for this purpose.
	confirmed, unfinished := make(map[string]bool), slices.ContainsFunc(out.Taps, func(t api.Tap) bool { return !t.Done })
	// describeUnread names the partitions and shards that no node is reading.
	blockingWaits := slices.Concat(describeUnread(s, p), unreachable, v.describeCacheWaits(s, p))
	afterLossy := p.LossyRoles()
	var harmlessWaits []string // messages about waiting that holds up no other role
	for id, r := range v.roleReports(p.Name) {
		_, inRoster := s.Node(id)
		// A node that has just responded counts even outside the roster, because its report may be newer than s.
		active := inRoster || v.Answered[id] && !v.Last[id].Draining
		role, known := p.Role(r.Role)
		if known {
			if !v.Answered[id] { // An old report says nothing about the present rate.
				r.LinesPerSecond = 0
			}
			addCounters(&out, role.Kind, r)
		}
		if r.Past { // The report has only the counters of earlier incarnations of the role.
			continue
		}
		if inRoster {
			out.Retrying = out.Retrying || r.Waits != ""
			harmlessWaits = append(harmlessWaits, prefixWithNode(id, r.LossyLinks)...) // problems with the links of lossy edges
		}
		switch {
		case !inRoster && !v.Answered[id]: // the node has departed, so what it was waiting for no longer matters
		// A waiting role holds up no other if it is downstream of a lossy edge, or if this node is ejected and others have
		// replaced it. An ejected node still matters while it cannot store its dead letters. r.DeadWaits then has the reason.
		case afterLossy[r.Role], r.DeadWaits == "" && isEjectedAndReplaced(s, p, out.Unhealthy, r.Role, id):
			harmlessWaits = append(harmlessWaits, r.waitReasons(id, inRoster)...)
		default:
			blockingWaits = append(blockingWaits, r.waitReasons(id, inRoster)...)
		}
		switch {
		case !known:
		// A departed node's tap is not done, and the node has claimed no partitions since its last start. It may never have
		// checked for new input, so its report proves nothing.
		case r.Tap && !active && !r.Done && !v.claimedSinceStart(p, r.Role, id):
		case r.Tap && !r.Done && v.isPermanentlyLost(s, p, id): // The node was declared lost before it had read its input to the end.
		case r.Tap:
			confirmed[r.Role] = true
			unfinished = unfinished || active && !r.Done // the tap may know partitions that are not in the Raft log yet
		case role.Kind == topology.KindSink:
			if r.Begun { // the sink has opened its output
				confirmed[r.Role] = true
			}
			unfinished = unfinished || active && !r.Begun
		}
	}
	needed, lossy := splitLossy(p.Pipeline)
	switch reason := cmp.Or(v.describeNotRunning(s, needed), strings.Join(blockingWaits, "; ")); {
	case p.Failed != nil:
		out.State, out.Reason, out.ExitCode, out.Resumes = "failed", p.Failed.Reason, p.Failed.ExitCode, s.Resumes(p)
		out.FinishingCalls = v.isFinishingCalls(p.Name)
	case len(confirmed) > 0 && len(confirmed) == countSourcesAndSinks(p.Pipeline) && !unfinished && !p.BetweenRuns():
		out.State = "finished"
	case p.Removed:
		out.State, out.Reason = "ending", strings.Join(append([]string{"it is removed when nothing is in flight"}, blockingWaits...), "; ")
	case len(out.Paused) > 0:
		out.State = "paused"
		out.Reason = "weir resume " + strings.Join(out.Paused, ", weir resume ")
		if out.FinishingRecords = v.finishingRecords(p); out.FinishingRecords > 0 {
			out.Reason = "still finishing " + api.Plural(out.FinishingRecords, "record") + "; " + out.Reason
		}
	case p.BetweenRuns():
		out.State, out.Reason = "scheduled", v.describeNotRunning(s, needed)
	case reason != "":
		out.State, out.Reason, out.Stranded = "waiting", reason, strandedPartitions(s, p)
	default:
		// Explain what a running pipeline is doing. Among other things, a whole-input role may be collecting its input, and a
		// sink may be buffering records for an upload.
		out.Reason = cmp.Or(v.describeNotRunning(s, lossy), strings.Join(harmlessWaits, "; "), describeIdle(v.startFailures(s, p)),
			v.describeLongWrites(s, p.Name), v.describeLoading(p), v.describeRateLimited(p), v.describeCollecting(p), v.describeBuffering(p))
	}
	if outdated := v.describeOutdated(s, p); outdated != "" {
		out.Reason = strings.TrimPrefix(out.Reason+"; "+outdated, "; ")
	}
	out.InSinceMS, out.OutSinceMS = v.countedSince(p)
	out.PublicReason = v.publicReason(s, p, out, unreachable)
	addLags(&out)
	v.refineProgress(&out, p.Pipeline)
	return out
}

// isFinishingCalls reports whether a role of a failed pipeline has yet to finish its calls, on a node that responds.
func (v Survey) isFinishingCalls(pipeline string) bool {
	for id, r := range v.roleReports(pipeline) {
		if r.FinishesCalls && !r.Past && v.Answered[id] {
			return true
		}
	}
	return false
}

// failingRoles returns the sorted names of the roles in which some lines have failed, and no line has succeeded on any
// node.
func (v Survey) failingRoles(pipeline string) []string {
	failed := make(map[string]bool)
	succeeded := make(map[string]bool)
	for _, r := range v.roleReports(pipeline) {
		switch {
		case !r.NoSuccess:
			succeeded[r.Role] = true
		case r.FailedLines > 0:
			failed[r.Role] = true
		}
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(failed)), func(role string) bool { return succeeded[role] })
}

// splitLossy returns two copies of p. needed has only the roles whose acks the taps wait for. lossy has only the roles
// downstream of a lossy edge, which drops records rather than apply backpressure.
func splitLossy(p topology.Pipeline) (needed, lossy topology.Pipeline) {
	needed, lossy = p, p
	afterLossy := p.LossyRoles()
	needed.Roles = slices.DeleteFunc(slices.Clone(p.Roles), func(r topology.Role) bool { return afterLossy[r.Name] })
	lossy.Roles = slices.DeleteFunc(slices.Clone(p.Roles), func(r topology.Role) bool { return !afterLossy[r.Name] })
	return needed, lossy
}

// describeNotRunning describes the roles of p that run on no node, and why. It returns "" if all of them run.
func (v Survey) describeNotRunning(s *state.State, p topology.Pipeline) string {
	// Clear CannotStart, so that a role that nodes have failed to start does not count as unserved. Those nodes report a
	// more specific reason, which notRunningReasons returns.
	p.CannotStart = nil
	if unserved := Unserved(s, p); len(unserved) > 0 {
		return "no node serves " + strings.Join(unserved, ", ")
	}
	return describeIdle(v.notRunningReasons(s, p))
}

// ReadsOnlyFiles reports whether p has taps, and all of them emit each file as one record.
func ReadsOnlyFiles(p topology.Pipeline) bool {
	return slices.ContainsFunc(p.Roles, func(r topology.Role) bool { return r.Records == "file" }) &&
		!slices.ContainsFunc(p.Roles, func(r topology.Role) bool { return r.Kind == topology.KindTap && r.Records != "file" })
}

// addCounters adds the counters of one role on one node to the pipeline's totals.
func addCounters(out *api.Pipeline, kind topology.Kind, r Role) {
	out.ErrLost += r.ErrLost // dropped lines of stderr
	out.FailedLines += r.FailedLines
	out.NewDeadLines += r.NewDeadLines
	out.DeadPortLines += r.DeadPortLines
	out.Deduped += r.Deduped
	out.Nondeterministic += r.Others // records that were redelivered with different content
	switch {
	case kind == topology.KindWhole: // a whole-input role is neither the pipeline's input nor its output
	case r.Tap:
		out.RecordsIn += r.Records
		out.LinesIn += r.Lines
		out.BytesIn += r.Bytes
		out.LinesInPerSecond += r.LinesPerSecond
	case kind == topology.KindSink:
		out.RecordsOut += r.Records
		out.LinesOut += r.Lines
		out.BytesOut += r.Written
		out.LinesOutPerSecond += r.LinesPerSecond
		out.Duplicates += r.Dups
	}
}

// An idleRole is a role that does not run on a node, with the reason that the node reports.
type idleRole struct {
	role   string
	node   topology.NodeID
	reason string
}

func (r idleRole) String() string {
	return fmt.Sprintf("role %s does not run on %s: %s", r.role, r.node, r.reason)
}

func describeIdle(roles []idleRole) string {
	var sentences []string
	for _, r := range roles {
		sentences = append(sentences, r.String())
	}
	return strings.Join(sentences, "; ")
}

// notRunningReasons returns the reasons that nodes report for each role which some of them serve, but none runs.
func (v Survey) notRunningReasons(s *state.State, p topology.Pipeline) (all []idleRole) {
	stored, _ := s.Pipeline(p.Name)
	// AwaitedFor is not empty if a shard has no replica in the roster, and must wait for one to come back.
	awaitsReplica := func(sh state.Shard) bool { return AwaitedFor(stored, sh, s.Roster) != "" }
	for _, role := range p.Roles {
		// Skip a role that has such a shard. Its nodes are only standing by, and the shard is reported separately.
		if slices.ContainsFunc(stored.ShardsOf(role.Name), awaitsReplica) {
			continue
		}
		runs := false
		var reasons []idleRole
		for _, id := range slices.Sorted(maps.Keys(v.Last)) {
			_, inRoster := s.Node(id)
			if !inRoster && !v.Answered[id] { // the last report of a departed node is out of date
				continue
			}
			runs = runs || slices.ContainsFunc(v.Last[id].Roles, func(r Role) bool { return !r.Past && r.Pipeline == p.Name && r.Role == role.Name })
			if text, idle := v.Last[id].Idle[p.Name+"/"+role.Name]; idle {
				reasons = append(reasons, idleRole{role.Name, id, text})
			}
		}
		if !runs {
			all = append(all, reasons...)
		}
	}
	return all
}

// Paused returns the paused parts of a pipeline, under the names that `weir resume` accepts.
func Paused(p state.Pipeline) (names []string) {
	if p.Paused {
		names = append(names, p.Name)
	}
	for _, role := range p.PausedRoles {
		names = append(names, p.Name+"/"+role)
	}
	return names
}

// drainingParts lists the roles and edges that the latest version has removed, but that still have records in flight.
func drainingParts(p state.Pipeline) (parts []string) {
	for _, r := range p.Leaving.Roles {
		parts = append(parts, "role "+r.Name)
	}
	for _, e := range p.Leaving.Edges {
		parts = append(parts, "edge "+e.String())
	}
	return parts
}

// countSourcesAndSinks returns the number of roles at which records originate or end: taps, sinks and whole-input roles.
func countSourcesAndSinks(p topology.Pipeline) (n int) {
	for _, r := range p.Roles {
		if r.Kind.IsSource() || r.Kind.IsDestination() {
			n++
		}
	}
	return n
}

// editedModules merges the Role.EditedModules of all nodes, by role. It returns nil if there are none.
func (v Survey) editedModules(pipeline string) (byRole map[string][]string) {
	for _, r := range v.roleReports(pipeline) {
		if len(r.EditedModules) == 0 {
			continue
		}
		if byRole == nil {
			byRole = make(map[string][]string)
		}
		byRole[r.Role] = slices.Compact(slices.Sorted(slices.Values(slices.Concat(byRole[r.Role], r.EditedModules))))
	}
	return byRole
}

// describeLoading names the functions that are loading, with their nodes. It returns "" if there are none.
func (v Survey) describeLoading(p state.Pipeline) string {
	var loading []string
	for id, r := range v.roleReports(p.Name) {
		switch {
		case r.Loading == 0 || r.Past || !v.Answered[id]:
		case r.IsFailing():
			loading = append(loading, fmt.Sprintf("role %s fails on %s, and is loading again", r.Role, id))
		default:
			loading = append(loading, fmt.Sprintf("role %s is loading on %s", r.Role, id))
		}
	}
	slices.Sort(loading)
	return strings.Join(loading, "; ")
}

// describeRateLimited names the roles whose rate limit is delaying records. It returns "" if there are none.
func (v Survey) describeRateLimited(p state.Pipeline) string {
	roles := make(map[string]bool)
	for id, r := range v.roleReports(p.Name) {
		if r.RateLimited && v.Answered[id] {
			roles["role "+r.Role] = true
		}
	}
	if len(roles) == 0 {
		return ""
	}
	return fmt.Sprintf("as fast as the rate of %s allows", strings.Join(slices.Sorted(maps.Keys(roles)), " and "))
}

// missingFields lists the edge keys, columns and aggregate fields that were missing from most lines, counted over all
// nodes.
func (v Survey) missingFields(p topology.Pipeline) (all []api.Missing) {
	var sums []fieldpath.Count
	for _, r := range v.roleReports(p.Name) {
		sums = fieldpath.SumCounts(sums, r.fieldCounts(p))
	}
	for _, c := range sums {
		if c.Most() { // the field is missing from more than half of the lines
			all = append(all, api.Missing{What: c.What, Lines: c.Lines, Missing: c.Missing, Near: c.Near}) // Near is a similar name that did occur
		}
	}
	slices.SortFunc(all, func(a, b api.Missing) int { return strings.Compare(a.What, b.What) })
	return all
}

// fieldCounts returns how often the role's fields and the keys of its edges were missing. Each count is labeled so that
// it is unique within the pipeline.
func (r Role) fieldCounts(p topology.Pipeline) (counts []fieldpath.Count) {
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

// deadLetterCounts counts the dead letters of a pipeline by role, on all nodes that have not been declared lost.
func (v Survey) deadLetterCounts(s *state.State, pipeline string) (all []api.DeadLetters) {
	dead := make(map[string]int)
	for id, last := range v.Last {
		if s.GaveUp(id) { // the node was declared lost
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
