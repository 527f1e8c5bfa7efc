package sim

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sort"
	"strings"
	"sync/atomic"
	"time"

	"weir/internal/base/draw"
	"weir/internal/fault"
	"weir/sim/internal/check"
	"weir/sim/internal/load"
	"weir/sim/internal/timeline"
)

// scenarioDriver executes the steps of a scenario against a simCluster. In this file, a step is one line of the
// scenario's script, not a built-in role. It has a start time, a verb such as "kill", and groups of targets, as in
// "partition a b | c". A target is a word that selects nodes: a node's name, a role, or a class such as "leader" or
// "sink". If the script writes "random" before a target, only one of those nodes is picked.
//
// Here, a member is a simulated node across all its restarts, and has nothing to do with gossip. Its field current is
// the running incarnation, or nil while the node is down.
//
// The driver is a single-threaded event loop over a queue of timed tasks. Starting a step injects its fault, and queues
// a task that undoes the fault. Periodic work, such as sampling or retrying an API call, queues itself again until
// finished is set, and the loop ends when the queue is empty. All times are offsets from the start of the simulation.
//
// Only the goroutine of simRun.run may use a scenarioDriver, except for its atomic field.
type scenarioDriver struct {
	scenario              *Scenario
	cluster               *simCluster
	net                   *fault.Network
	tasks                 []timedTask                // sorted with the next task last, where most insertions happen
	lastFaultEndAt        time.Duration              // when the last fault ended
	lastUnackedAt         time.Duration              // when unacked records were last seen; 0 before the first check
	finished              bool                       // periodic tasks stop queueing themselves
	rerunPending          bool                       // a "rerun" step is waiting for the pipeline to finish, in order to run it again
	requests              map[string]*pendingRequest // the admin commands that have not succeeded yet, by what they change
	omitted               map[string]bool            // the roles that "omit" steps have currently removed from the graph
	maybePaused           bool                       // a pause of the whole pipeline was requested, and no resume has succeeded since
	rolledBackShardChange bool                       // a recovery from quorum loss has undone a change of a shard's replicas
	activeReplays         atomic.Int64               // dead-letter replays in progress
	conditions            conditionTracker

	timeline *timeline.Timeline // the chart in the simulation's report, with a bar for each step
	schedule *scheduleChecker   // nil if the pipeline has no cron schedule
	leaders  *leaderChecker
	health   *healthChecker
	joins    joinChecker

	packetsBySample []uint64 // how many packets had been sent at each sample of the timeline
}

// timedTask is a function that the driver calls at a given time.
type timedTask struct {
	at time.Duration
	do func() error
}

// runAt queues do for the given time. Tasks with the same time run in the order in which they were queued.
func (d *scenarioDriver) runAt(at time.Duration, do func() error) {
	i := sort.Search(len(d.tasks), func(i int) bool { return d.tasks[i].at <= at })
	d.tasks = slices.Insert(d.tasks, i, timedTask{at, do})
}

// runTasks runs the queued tasks until none is left, one fails, or ctx is done. The workload may contain poison records
// that crash the node which handles them. While runTasks waits for the next task, it kills those nodes.
func (d *scenarioDriver) runTasks(ctx context.Context) error {
	for len(d.tasks) > 0 {
		next := d.tasks[len(d.tasks)-1]
		if wait := next.at - d.net.Now(); wait > 0 {
			select {
			case <-time.After(wait):
			case c := <-d.cluster.workload.Crashes():
				d.handleCrash(c)
			case <-ctx.Done():
			}
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			continue
		}
		d.tasks = d.tasks[:len(d.tasks)-1]
		if err := next.do(); err != nil {
			return err
		}
	}
	return nil
}

// handleCrash kills the node that a record has crashed, and restarts it after restartDelay, as a process supervisor
// would.
func (d *scenarioDriver) handleCrash(c load.Crash) {
	for _, m := range d.cluster.runningMembers() {
		if m.current.id == c.Node {
			d.cluster.history.Add(check.Event{Kind: check.EventCrashed, Node: c.Node, Record: c.Record})
			d.cluster.kill(m)
			d.runAt(d.net.Now()+restartDelay, func() error { return d.restartMember(m) })
		}
	}
}

// queueScenario queues the first start of every node, beginning with the bootstrap node, and the start of every step.
func (d *scenarioDriver) queueScenario() {
	bootstrap := d.cluster.bootstrap
	at := time.Duration(0)
	for i, m := range append([]*member{bootstrap}, d.cluster.members...) {
		if i > 0 && m == bootstrap {
			continue
		}
		d.runAt(at, func() error { return d.cluster.startNode(m) })
		// Stagger the starts by a pseudo-random fraction of maxStartInterval. Package draw hashes the seed and the node's name
		// to a number in [0, 1).
		at += time.Duration(draw.Unit(draw.Mix(d.cluster.seed, draw.Hash(m.name))) * float64(maxStartInterval))
	}
	for i, st := range d.scenario.steps {
		d.runAt(st.at, func() error { return d.startStep(i, st) })
	}
}

// startStep starts st, which is step i of the scenario, and queues the task that undoes it.
func (d *scenarioDriver) startStep(i int, st scenarioStep) error {
	groups := d.resolveGroups(st)
	var targets []*member
	if len(groups) > 0 {
		targets = groups[0]
	}
	if lacksTargets(st.action, groups) || st.action.verb == verbReplay && len(d.cluster.runningMembers()) == 0 {
		// A "wipe" or "reinstall" step destroys a node with its disk. If its target is random, it is tried again later.
		if !d.postponeWipe(i, st) {
			d.skipStep(st, "there is no such node now")
		}
		return nil
	}
	if st.action.verb == verbRerun {
		d.joins.observeStep(st.action, d.net.Now(), d.scenario.Length)
		d.startRerun(st)
		return nil
	}
	end := d.scenario.Length
	if st.duration > 0 {
		end = min(end, st.at+st.duration)
	}
	var undo func() error
	switch st.action.verb {
	case verbKill, verbDrain, verbRestart, verbCrash, verbMove:
		undo, end = d.stopNodes(st, targets, end)
	case verbLose: // a power cut for all nodes on the targets' machines
		groups[0] = d.cluster.colocatedMembers(targets)
		undo, end = d.stopNodes(st, groups[0], end)
	// The nodes and their disks are lost for good, and fresh nodes replace them.
	case verbWipe, verbReinstall:
		undo, end = d.startWipe(st, targets)
	// An "expect" step only states a required throughput, which the checks read from the scenario.
	case verbExpect:
		undo = func() error { return nil }
	case verbAdd:
		d.addNodes(st)
	case verbNAT, verbFirewall:
		undo = d.startGateways(st, targets)
	case verbReplace: // the taps find a different input at their next start
		for _, m := range targets {
			for _, role := range m.roles {
				d.cluster.workload.Replace(role, m.name)
			}
		}
	case verbLag:
		undo = d.startLag(st, targets)
	case verbFreeze, verbStarve, verbStall, verbSlow, verbBusy, verbFull, verbBreak:
		undo = d.degradeNodes(st, targets)
	// Apply a version of the pipeline that lacks a role.
	case verbOmit:
		undo = d.startOmit(st)
	case verbPause:
		undo = d.startPause(st)
	case verbRecover:
		undo = d.startRecovery(st, targets[0])
	// Rotate the cluster's secret.
	case verbRotate:
		d.startRotation(i, st)
	// Replay the dead letters.
	case verbReplay:
		d.startReplay(i, st)
	default:
		undo = d.startNetworkFault(st, groups)
	}
	d.leaders.observeStep(st.action, groups, d.cluster.members, d.net.Now(), end)
	d.joins.observeStep(st.action, d.net.Now(), cmp.Or(end, d.scenario.Length)) // end is 0 if nodes stay down
	faultIndex := d.addToTimeline(st, formatChosenNodes(st, groups), undo == nil)
	endStep := func() error {
		d.lastFaultEndAt = d.net.Now()
		d.timeline.Faults[faultIndex].To = d.lastFaultEndAt
		return undo()
	}
	if isCondition(st.action) && st.duration == 0 {
		d.lastFaultEndAt = d.net.Now() // Earlier acks show nothing about this condition.
		d.conditions.standing = append(d.conditions.standing, endStep)
	} else if undo != nil {
		d.runAt(end, endStep)
	}
	return nil
}

// lacksTargets reports whether a step can have no effect, because its groups of targets select too few nodes.
func lacksTargets(a stepAction, groups [][]*member) bool {
	isEmpty := func(group []*member) bool { return len(group) == 0 }
	switch {
	case a.verb == verbPartition:
		return len(slices.DeleteFunc(slices.Clone(groups), isEmpty)) < 2
	case a.verb == verbCut, slices.Contains(networkVerbs, a.verb):
		return slices.ContainsFunc(groups, isEmpty)
	}
	return len(groups) > 0 && isEmpty(groups[0])
}

// skipStep lists a step in the timeline that does not happen, with the reason.
func (d *scenarioDriver) skipStep(st scenarioStep, reason string) {
	span := &d.timeline.Faults[d.addToTimeline(st, ": "+reason, true)]
	span.Text, span.Harmless = "skipped "+span.Text, true
}

// addToTimeline adds a step to the timeline, and returns its index in Timeline.Faults. Unless the step is instant, its
// end time is set later.
func (d *scenarioDriver) addToTimeline(st scenarioStep, suffix string, instant bool) (faultIndex int) {
	text, _, _ := strings.Cut(st.text, " for ") // the bar in the timeline shows the duration
	// To stays -1 until the step ends.
	span := timeline.Span{Step: st.text, Text: text + suffix, From: d.net.Now(), To: -1, Harmless: st.action.verb == verbExpect}
	if instant {
		span.To = span.From
	}
	d.timeline.Faults = append(d.timeline.Faults, span)
	return len(d.timeline.Faults) - 1
}

// stopNodes kills or drains the nodes of members. The caller must call undo at restartAt to start them again. undo is
// nil if they stay down for good.
func (d *scenarioDriver) stopNodes(st scenarioStep, members []*member, end time.Duration) (undo func() error, restartAt time.Duration) {
	for _, m := range members {
		if st.action.verb == verbDrain {
			d.cluster.drain(m)
			continue
		}
		d.cluster.kill(m)
		if st.action.verb == verbCrash || st.action.verb == verbLose {
			m.disk.Cut() // a power cut: unsynced writes may be lost
		}
	}
	switch {
	case st.action.verb == verbRestart, st.action.verb == verbMove:
		end = min(d.scenario.Length, st.at+restartDelay)
	case st.duration == 0:
		d.lastFaultEndAt = d.net.Now() // from now on the remaining nodes must do the work
		return nil, 0
	}
	return func() error {
		for _, m := range members {
			if st.action.verb == verbMove {
				d.cluster.changeAddress(m)
			}
		}
		d.restartMembers(members)
		return nil
	}, end
}

// restartMembers queues the starts of the members' nodes. Several nodes start at random times, at most maxBootSpread
// from now.
func (d *scenarioDriver) restartMembers(members []*member) {
	now := d.net.Now()
	for _, m := range members {
		at := now
		if len(members) > 1 {
			at += time.Duration(draw.Unit(draw.Mix(draw.Mix(d.cluster.seed, uint64(now)), draw.Hash(m.name))) * float64(maxBootSpread))
		}
		d.runAt(at, func() error { return d.restartMember(m) })
	}
}

// restartMember starts a member's node, unless another step has already started it or is keeping it down.
func (d *scenarioDriver) restartMember(m *member) error {
	d.lastFaultEndAt = d.net.Now()
	// startBlockers counts the steps in progress that keep the member down. startPending defers the start until they end.
	if m.startPending = m.startBlockers > 0; m.startPending || m.current != nil {
		return nil
	}
	// The previous incarnation still holds the data directory. Kill it if it is draining, and try again shortly, because
	// blocking here would delay the other steps.
	if now := d.net.Now(); now < d.scenario.Length && d.cluster.isDataDirBusy(m) {
		d.cluster.forceStop(m)
		d.runAt(now+settlePollInterval, func() error { return d.restartMember(m) })
		return nil
	}
	return d.cluster.startNode(m)
}

// addNodes executes an "add" step: it creates new members, and queues the starts of their nodes.
func (d *scenarioDriver) addNodes(st scenarioStep) {
	n := len(d.cluster.nodesByRole()[st.action.role])
	for i := range st.action.count {
		name := nodeName(st.action.role, n+i+1)
		m := d.cluster.addMember(name, d.scenario.rolesOf(name))
		m.ephemeral = d.scenario.isEphemeral(name)
		if m.isBehindGateway = st.action.gateway != ""; m.isBehindGateway {
			d.addGateway(st.action.gateway, m) // The gateway is no fault and is never removed, so all guarantees must hold with it.
		}
		at := d.net.Now() + time.Duration(i)*maxStartInterval/time.Duration(st.action.count)
		d.runAt(at, func() error { return d.cluster.startNode(m) })
	}
}

// startNetworkFault imposes the network fault that st describes on the given groups of members.
func (d *scenarioDriver) startNetworkFault(st scenarioStep, groups [][]*member) (undo func() error) {
	a := st.action
	scope := fault.Scope{Both: a.bidirectional}
	if len(groups) > 0 {
		scope.From = memberNames(groups[0])
	}
	if len(groups) > 1 {
		scope.To = memberNames(groups[1])
	}
	var f fault.Fault
	switch a.verb {
	case verbPartition:
		groupNames := make([][]string, len(groups))
		for i, group := range groups {
			groupNames[i] = memberNames(group)
		}
		f, scope = fault.NewPartition(groupNames), fault.Scope{}
	// Drop all packets in the scope.
	case verbCut:
		f = fault.Cut{}
	// In this fault and the next two, Share is the fraction of packets that is affected.
	case verbLoss:
		f = fault.Loss{Share: a.fraction}
		if a.burst > 0 {
			f = fault.NewBurst(a.fraction, a.burst)
		}
	case verbDuplicate:
		f = fault.Duplicate{Share: a.fraction}
	case verbReorder:
		f = fault.Reorder{Share: a.fraction, By: a.delay}
	case verbDelay:
		f = fault.Delay{Base: a.delay, Jitter: a.jitter}
	case verbBandwidth:
		f = fault.NewBandwidth(float64(a.bytes), a.queueBytes)
	case verbMTU:
		f = fault.MTU{Bytes: a.bytes}
	}
	endFault := d.net.Impose(f, scope)
	d.recordStep(check.EventFaultBegin, st, "")
	return func() error {
		endFault()
		d.recordStep(check.EventFaultEnd, st, "")
		return nil
	}
}

// resolveGroups returns the members that a step targets, with one list for each group of targets. A member that several
// groups select goes only into the first. The target "rest" is the exception: it adds all unselected members to each
// group that has it.
func (d *scenarioDriver) resolveGroups(st scenarioStep) (groups [][]*member) {
	var restGroups []int // indexes of the groups with the target "rest": all members that no target selects
	selected := make(map[*member]bool)
	for k, g := range st.action.groups {
		var group []*member
		for j, t := range g {
			if t.selector == "rest" {
				restGroups = append(restGroups, k)
				continue
			}
			for _, m := range d.resolveTarget(st, t, draw.Mix(draw.Mix(st.randomBits(d.cluster.seed), uint64(k)), uint64(j))) {
				if !selected[m] {
					selected[m] = true
					group = append(group, m)
				}
			}
		}
		groups = append(groups, group)
	}
	for _, k := range restGroups {
		for _, m := range d.cluster.members {
			if !selected[m] && !m.wiped {
				groups[k] = append(groups[k], m)
			}
		}
	}
	return groups
}

// resolveTarget returns the members that one target selects now. Steps that act on a node skip members that are down.
// For a random target, randomBits picks one member among those whose failure the cluster must survive.
func (d *scenarioDriver) resolveTarget(st scenarioStep, t stepTarget, randomBits uint64) (found []*member) {
	stopsNode := slices.Contains(nodeRemovalVerbs, st.action.verb)
	losesDisk := slices.Contains(diskLossVerbs, st.action.verb)
	permanent := stopsNode && st.duration == 0 && st.action.verb != verbRestart && st.action.verb != verbMove && !losesDisk
	needsNode := stopsNode || st.action.verb == verbRecover || slices.Contains(degradationVerbs, st.action.verb)
	if st.action.verb == verbLag && !t.random {
		needsNode = false // A disk can be slow before its node starts.
	}
	leader, _ := d.cluster.leader()
	voters, _ := d.cluster.voters()
	for _, m := range d.cluster.members {
		matches := m.name == t.selector || slices.Contains(m.roles, t.selector)
		switch t.selector {
		case "leader":
			matches = m == leader
		case "voter":
			matches = slices.Contains(voters, m)
		case "follower":
			matches = m != leader && slices.Contains(voters, m)
		default:
			// A class such as "sink" selects the nodes that the scenario declares for it, and the fresh nodes that have replaced
			// them after a wipe.
			matches = matches || slices.Contains(d.scenario.knownTargetNodes(stepTarget{selector: t.selector}), m.name) || d.scenario.isReplacementInClass(m, t.selector)
		}
		// The target is the "owner" or the "backup" of a shard.
		if t.isReplica {
			matches = d.cluster.isReplica(m, t.selector)
		}
		if !matches || m.wiped || needsNode && m.current == nil || t.random && stopsNode && !d.cluster.canStopSafely(m) {
			continue
		}
		if t.random && losesDisk && !d.canWipe(m) {
			continue
		}
		if t.random && permanent && d.scenario.isIrreplaceable(m) {
			continue // the pipeline would legitimately wait for this node forever
		}
		if t.random && st.action.verb == verbBreak && !d.cluster.hasHealthyPeer(m, d.scenario.affectedRoles(st, m.name)) {
			continue // the role would legitimately make no progress
		}
		found = append(found, m)
	}
	if t.random && len(found) > 1 {
		k := int(draw.Unit(randomBits) * float64(len(found)))
		found = found[k : k+1]
	}
	return found
}

// isIrreplaceable reports whether a random fault must not remove m for good. If the scenario places several roles on a
// node, that is the case if one of m's roles cannot work without m. Otherwise m has at most one role, and is
// irreplaceable if that is a whole-input role.
func (s *Scenario) isIrreplaceable(m *member) bool {
	if s.placement != nil {
		return s.rolesDisabledBy(m.name) != nil
	}
	return len(m.roles) > 0 && slices.Contains(s.wholeInputRoles(), m.roles[0])
}

func memberNames(members []*member) []string {
	names := make([]string, 0, len(members)) // never nil, because nil means all nodes in a fault.Scope
	for _, m := range members {
		names = append(names, m.name)
	}
	return names
}

// formatChosenNodes returns the names of the nodes that were selected at run time, by chance or by their status in the
// cluster, as a suffix for the step's text.
func formatChosenNodes(st scenarioStep, groups [][]*member) string {
	var chosen []string
	for i, g := range st.action.groups {
		if slices.ContainsFunc(g, func(t stepTarget) bool { return t.random || t.isReplica || slices.Contains(raftClasses, t.selector) }) {
			chosen = append(chosen, strings.Join(memberNames(groups[i]), " "))
		}
	}
	if len(chosen) == 0 {
		return ""
	}
	return fmt.Sprintf(" (%s)", strings.Join(chosen, " | "))
}

// degradeNodes injects a fault that leaves the nodes running: it freezes or starves them, fills their disks, or makes
// their roles stall, slow down or fail.
func (d *scenarioDriver) degradeNodes(st scenarioStep, members []*member) (undo func() error) {
	targets := make([]*incarnation, len(members))
	var restores []func()
	for i, m := range members {
		targets[i] = m.current
		switch st.action.verb {
		case verbFreeze:
			d.cluster.freeze(m.current)
			continue
		case verbStarve:
			restores = append(restores, d.starve(m, st.action.delay))
		case verbFull:
			m.disk.Fill(1) // the argument 1 adds a disk-full fault and -1 removes one, since they may overlap
		default:
			for _, role := range d.scenario.affectedRoles(st, m.name) {
				restores = append(restores, applyWorkFault(m.current.workFaults[role], st.action))
			}
		}
		d.cluster.history.Add(check.Event{Kind: check.EventFaultBegin, Node: m.current.id, Text: st.text})
	}
	return func() error {
		for _, restore := range restores {
			restore()
		}
		for i, inc := range targets {
			switch st.action.verb {
			case verbFreeze:
				if members[i].current == inc { // the node was not killed in the meantime
					d.cluster.thaw(inc)
				}
				continue
			case verbFull:
				members[i].disk.Fill(-1)
			}
			d.cluster.history.Add(check.Event{Kind: check.EventFaultEnd, Node: inc.id, Text: st.text})
		}
		return nil
	}
}

// applyWorkFault stalls, slows down or breaks one role of a node, or makes it ask for its records to be retried later.
// faults holds the faults that are active in that role. They may overlap, so they are counted: the argument 1 adds one,
// and -1 removes it.
func applyWorkFault(faults *load.Pace, a stepAction) (restore func()) {
	switch a.verb {
	case verbStall:
		faults.Hold()
		return faults.Release
	case verbSlow:
		faults.Stretch(a.factor)
		return func() { faults.Stretch(1 / a.factor) }
	case verbBusy:
		faults.Refuse(1) // respond to each record with "retry later"
		return func() { faults.Refuse(-1) }
	}
	faults.Break(1) // fail every record
	return func() { faults.Break(-1) }
}
