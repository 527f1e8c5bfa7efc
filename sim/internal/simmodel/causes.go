package simmodel

import (
	"maps"
	"slices"
	"strings"

	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/internal/plan"
	"weir/topology"
)

// A simulated run with faults may legitimately differ from the reference run, which has none. For example, a tap that
// reads stdin loses lines when its node dies. This file lists the differences that docs/concepts/delivery.md allows.
// Any other difference is reported as a violation. All methods of Run in this file require Run.mu to be held.
//
// Each method whose name ends in Cause returns nil if that cause does not apply to the role or the run.

const dataDirRemedy = "start the nodes with --data-dir (in a scenario: disks)"

// A differenceCause is a setting of the pipeline that, together with the faults of a run, allows certain differences
// from the reference run. Its Finding is the text and the remedy that explain this to the user.
//
// A difference d compares the lines that one source record has produced at one role with those of the reference run.
// d.Lost, d.Repeated and d.Changed count the lines that are missing, duplicated or altered. If d.dead is set, the lines
// are the role's dead letters. If d.unexpected is set, some of them are absent from the reference run.
//
// d.input numbers the source record's partition from 1. It is 0 for the output of a whole-input role, which derives from
// no single record.
type differenceCause struct {
	Finding
	allows              func(*difference) bool // reports whether the cause allows a difference; nil allows none
	reported            bool                   // the finding appears in the outcome
	mayBlock            bool                   // the cause may keep the pipeline from finishing
	countsLossAsWaiting bool                   // missing lines count as waiting instead of lost
	adjustCounts        func(*difference)      // corrects the counts of an allowed difference; may be nil

	plan         *plan.Plan
	taintedRoles map[string]bool // roles downstream of a whole-input role whose input the cause has changed
}

// explains reports whether c allows d, either directly or because d is in output that was computed from changed input.
func (c *differenceCause) explains(d *difference) bool {
	return d.input == 0 && c.taintedRoles[d.role] || c.allows != nil && c.allows(d)
}

// attributeDifference records that c is the cause of d, and adjusts the counts of d accordingly.
func (c *differenceCause) attributeDifference(d *difference) {
	c.reported = true
	// Under such a cause, missing lines are only delayed. Lines that the reference run lacks are the dead letters of delayed
	// records, so they must not count as duplicates either.
	if c.countsLossAsWaiting && d.Changed == 0 && (d.Lost > 0 || d.unexpected) {
		d.Counts = Counts{Waiting: d.Lost}
	}
	if c.adjustCounts != nil {
		c.adjustCounts(d)
	}
	// The role has received other input than in the reference run, which may change all that is computed from it.
	if !d.dead {
		maps.Copy(c.taintedRoles, c.plan.Downstream(d.role))
	}
}

// possibleCauses returns everything that may explain the differences of the run, the most specific cause first.
func (r *Run) possibleCauses(differences []difference) []*differenceCause {
	roles := r.pipeline.File.Pipeline.Graph.Roles()
	var all []*differenceCause
	for _, find := range []func(string) *differenceCause{r.sinkDuplicatesCause, r.tapLossCause, r.tapDuplicatesCause, r.stateLossCause} {
		for _, role := range roles {
			all = append(all, find(role))
		}
	}
	if r.endState.Stuck != "" { // the pipeline has not finished
		all = append(all, r.stallCauses(r.endState)...)
		all = append(all, r.outdatedStateCause()) // a cluster recovery has gone back to an outdated replica of a role's state
	}
	for _, role := range roles {
		all = append(all, r.nondeterminismCause(role, differences))
		all = append(all, r.timingCauses(role)...)
		all = append(all, r.stateTimingCause(role))
	}
	all = append(all, r.deadLetterCauses(differences)...)
	// With the option Exact, the only acceptable excuse for a difference is a cause that loses data, marked by Loses.
	all = slices.DeleteFunc(all, func(c *differenceCause) bool { return c == nil || r.pipeline.opt.Exact && !c.Loses })
	for _, c := range all {
		c.plan = r.pipeline.plan
		c.taintedRoles = make(map[string]bool)
	}
	return all
}

// newRoleCause returns a cause whose text is "role NAME" followed by text.
func (r *Run) newRoleCause(role, text, remedy string, allows func(*difference) bool) *differenceCause {
	role = r.pipeline.declaredName(role)
	return &differenceCause{Finding: Finding{Role: role, Text: "role " + role + " " + text, Remedy: remedy}, allows: allows}
}

// downstreamOfRole returns a predicate that allows any difference downstream of a role, or in its dead letters.
func (r *Run) downstreamOfRole(role string) func(*difference) bool {
	roles := r.pipeline.plan.Downstream(role)
	return func(d *difference) bool { return roles[d.role] || d.dead && d.role == role }
}

// downstreamOfEdge returns a predicate that allows any difference at the role that e leads to, or further downstream.
func (r *Run) downstreamOfEdge(e plan.OutEdge) func(*difference) bool {
	further := r.downstreamOfRole(e.To)
	return func(d *difference) bool { return d.role == e.To || further(d) }
}

// sinkDuplicatesCause allows duplicates in a sink that cannot drop all redelivered records. There may be at most as many
// as got.redelivered, the number of lines whose record ID the sink had received before.
func (r *Run) sinkDuplicatesCause(role string) *differenceCause {
	sink := r.pipeline.File.Roles[role].Sink
	// Repeats says after which failures the real sink may store a record twice.
	switch repeats := kinds.SinkTraits(sink).Repeats; {
	case sink == nil, repeats == connector.DuplicatesNever:
		return nil
	// Such a sink drops duplicates only within the storage of one node. got.inOtherStore counts the redelivered lines that
	// went to another storage than the first time.
	case repeats == connector.DuplicatesOnOtherNode:
		return r.newRoleCause(role, "drops only the duplicates that come to the same node", "serve it on one node with --data-dir, or use a postgres sink",
			func(d *difference) bool {
				return d.role == role && d.Repeated > 0 && d.Repeated <= uint64(d.got.redelivered) && d.got.inOtherStore > 0
			})
	}
	return r.newRoleCause(role, "writes again what was stored but not acked", "use a sink that drops duplicates, such as file or postgres",
		func(d *difference) bool {
			return d.role == role && d.Repeated > 0 && d.Repeated <= uint64(d.got.redelivered)
		})
}

// tapLossFinding describes what a tap loses when its node dies. It returns false if t is nil or loses nothing.
func tapLossFinding(name string, t *kinds.Tap) (Finding, bool) {
	what := "a program"
	if kinds.TapTraits(t).Stdin {
		what = "stdin"
	}
	return Finding{
		Role: name, Loses: true, Text: "role " + name + " reads " + what + ", and loses its unacked lines when its node dies",
		Remedy: "use a tap that resumes, such as file or kafka",
	}, t != nil && recoveryModeOf(t) == noRecovery
}

// tapLossCause allows the loss of the unacked records of a tap that cannot read them again, if its node has died.
func (r *Run) tapLossCause(role string) *differenceCause {
	finding, ok := tapLossFinding(role, r.pipeline.File.Roles[role].Tap)
	if !ok {
		return nil
	}
	lostRecords := make(map[sourceRecord]bool)
	for _, in := range r.inputs {
		// Skip a partition whose reader has never died: it was not reopened, and its node is up.
		if in.role != role || in.openCount < 2 && r.isNodeUp(in.node) {
			continue
		}
		// Of the records that the tap has read, which are those before in.next, the unacked ones are lost.
		for n, acked := range in.acked[:in.next] {
			if !acked {
				lostRecords[sourceRecord{in.number, n}] = true
			}
		}
	}
	return &differenceCause{Finding: finding, reported: len(lostRecords) > 0,
		allows: func(d *difference) bool { return lostRecords[d.sourceRecord] && (d.Lost > 0 || d.dead) }}
}

// tapDuplicatesCause allows duplicates that sinks cannot recognize, because a tap has emitted a record again under a
// new ID. That happens if a client retries it, or if the tap has lost its checkpoint.
func (r *Run) tapDuplicatesCause(role string) *differenceCause {
	hasNewID := func(d *difference) bool {
		return d.Repeated > 0 && d.got.hasSeveralSources && r.inputs[d.input-1].role == role
	}
	switch tap := r.pipeline.File.Roles[role].Tap; {
	case tap == nil:
	case recoveryModeOf(tap) == recoverByRetry:
		return r.newRoleCause(role, "gives new IDs to what its client sends again", "use a sink with upsert, or a tap that resumes", hasNewID)
	case !r.incarnations[0].durable: // the nodes have no data directory
		return r.newRoleCause(role, "has lost its checkpoint, and has read its input again", dataDirRemedy, hasNewID)
	}
	return nil
}

// isNodeUp reports whether a node with that name is running.
func (r *Run) isNodeUp(name string) bool {
	return slices.ContainsFunc(r.incarnations, func(inc *incarnation) bool { return inc.name == name && !inc.stopped })
}

// stallCauses returns the legitimate reasons for which the pipeline has not finished, such as a role without a node. end
// is the cluster's final state.
func (r *Run) stallCauses(end FinalState) (all []*differenceCause) {
	for _, name := range r.pipeline.declaredRoles() {
		role := r.pipeline.File.Roles[name]
		served := slices.ContainsFunc(r.incarnations, func(inc *incarnation) bool { return !inc.stopped && slices.Contains(inc.roles, name) })
		inputUnreachable := slices.ContainsFunc(r.inputs, func(in *inputPartition) bool { return in.role == name && in.node != "" && !r.isNodeUp(in.node) })
		hasNodeDown := slices.ContainsFunc(r.cfg.Nodes[name], func(node string) bool { return !r.isNodeUp(node) })
		switch {
		// Sharable means that several nodes could divide the tap's input.
		case inputUnreachable && kinds.TapTraits(role.Tap).Sharable:
			all = append(all, r.newRoleCause(name, "has input that only its lost node sees", r.pipeline.sharedInputRemedy(name), nil))
		case inputUnreachable:
			all = append(all, r.newRoleCause(name, "has input that only its lost node sees", "use a tap that two nodes share, such as kafka", nil))
		case !served && r.stateLossCause(r.pipeline.plan.StateOwner(name)) != nil: // stateLossCause reports this case.
		case !served:
			all = append(all, r.newRoleCause(name, "has no node left", r.pipeline.redundancyRemedy(name), nil))
		case hasNodeDown && role.Takeover == topology.TakeoverNever:
			all = append(all, r.newRoleCause(name, "waits for its lost node", "set takeover to a duration", nil))
		}
	}
	durable := r.incarnations[0].durable
	switch {
	case end.Leaderless && durable:
		all = append(all, &differenceCause{Finding: Finding{Text: "a majority of the voters is gone", Remedy: "run weir cluster recover, or have more voters"}})
	case end.Leaderless:
		all = append(all, &differenceCause{Finding: Finding{Text: "a majority of the voters has lost its votes", Remedy: dataDirRemedy}})
	case !durable && end.DeadLettersWait:
		all = append(all, &differenceCause{Finding: Finding{Text: "dead letters wait for a node with a data directory", Remedy: dataDirRemedy}})
	}
	for _, c := range all {
		c.mayBlock = true
		c.countsLossAsWaiting = true
		c.allows = func(d *difference) bool { return d.Lost > 0 && !r.isAcked(d.sourceRecord) }
	}
	return all
}

// nondeterminismCause allows differences downstream of a role that has produced two different outputs for the same
// input.
func (r *Run) nondeterminismCause(role string, differences []difference) *differenceCause {
	example := r.nondeterministic[role]
	remedy := "compute it from the record alone, without the clock, randomness or earlier records, or use a sink with upsert"
	// A whole-input role runs only once over its input, so compare its results with those of the reference run instead. That
	// is not possible if Every is set, which divides the input by time.
	if want, got := r.cfg.Reference.wholeResults[role], r.wholeResults[role]; len(got) > 0 && len(got) == len(want) && r.pipeline.File.Roles[role].Every == 0 {
		sameInput := !slices.ContainsFunc(differences, func(d difference) bool { return d.role == role }) && r.stateLossCause(role) == nil
		if a, b := sortedLines(want), sortedLines(got); sameInput && a != b {
			example = quoteDifference(a, b)
			remedy = "sort its input first, and use neither the clock nor randomness"
		}
	}
	if example == "" {
		return nil
	}
	// The cause does not excuse a duplicate that the sink was required to recognize by its record ID.
	downstream := r.downstreamOfRole(role)
	c := r.newRoleCause(role, "is not deterministic: its output differs on redelivery, so lines repeat where a result was partly stored", remedy,
		func(d *difference) bool { return downstream(d) && !r.isUndroppedDuplicate(d) })
	c.Example = example
	c.reported = true
	return c
}

// sortedLines returns the lines of all results, sorted and concatenated.
func sortedLines(results map[string]string) string {
	var all []string
	for _, text := range results {
		all = slices.AppendSeq(all, strings.Lines(text))
	}
	slices.Sort(all)
	return strings.Join(all, "")
}

// timingCauses returns a cause for each setting of a role under which timing decides which records arrive where.
func (r *Run) timingCauses(name string) (all []*differenceCause) {
	role := r.pipeline.File.Roles[name]
	for _, e := range r.pipeline.plan.OutEdges(name) {
		switch {
		case e.DropPolicy != "": // the edge drops records instead of applying backpressure
			c := r.newRoleCause(name, "has a lossy edge to "+e.To, "remove lossy from that edge", r.downstreamOfEdge(e))
			c.Loses = true
			all = append(all, c)
		case e.Port == topology.PortErr:
			all = append(all, r.newRoleCause(name, "emits the stderr of each attempt", "print results to stdout", r.downstreamOfEdge(e)))
		}
	}
	if role.Send == topology.SendSplit {
		all = append(all, r.sendSplitCause(name))
	}
	if role.Merge != nil && role.Merge.Timeout > 0 {
		all = append(all, r.newRoleCause(name, "gives up on parts that a fault delays", "raise the timeout of its merge", r.downstreamOfRole(name)))
	}
	return all
}

// sendSplitCause allows differences for the records that a role with "send: split" has sent to a different branch than
// in the reference run. Such a role sends each record to just one of its branches, whichever has capacity.
func (r *Run) sendSplitCause(role string) *differenceCause {
	moved := make(map[sourceRecord]bool)
	surplus := make(map[sourceRecord]int) // number of deliveries minus that of the reference run
	for _, e := range r.pipeline.plan.OutEdges(role) {
		reference := r.cfg.Reference.splitDeliveries[e.To]
		for d := range r.splitDeliveries[e.To] {
			moved[d.sourceRecord] = moved[d.sourceRecord] || !reference[d]
			surplus[d.sourceRecord]++
		}
		for d := range reference {
			surplus[d.sourceRecord]--
		}
	}
	reaches := r.downstreamOfRole(role)
	c := r.newRoleCause(role, "sends each delivery to whichever role has capacity", "use route in place of send: split", func(d *difference) bool {
		return moved[d.sourceRecord] && reaches(d)
	})
	c.adjustCounts = func(d *difference) {
		switch {
		case d.Lost > 0: // The missing lines are in another branch.
			d.Counts = Counts{Changed: d.Lost}
		case surplus[d.sourceRecord] <= 0: // The extra lines come from another branch, and are not duplicates.
			d.Repeated = min(d.Repeated, uint64(d.got.redelivered))
		}
	}
	return c
}
