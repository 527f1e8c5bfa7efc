package sim

import (
	"context"
	"fmt"
	"slices"
	"sort"
	"strings"
	"sync/atomic"
	"time"

	"weir/sim/check"
	"weir/sim/draw"
	"weir/sim/fault"
	"weir/sim/load"
)

// director carries out the steps of a scenario. Only the goroutine of run uses it.
type director struct {
	scenario *Scenario
	cluster  *cluster
	net      *fault.Network
	agenda   []appointment // the next one last, where most are added; those of one time are kept in the order of their planning
	healed   time.Duration // when the last fault ended
	unacked  time.Duration // when a record was last found that is not acked; 0 = nobody has looked yet
	over     bool
	ending   bool                // a run of the pipeline ends, and another will follow
	requests map[string]*request // by subject: those that the cluster has not carried out yet
	omitted  map[string]bool     // the roles that the graph is to be without
	paused   bool                // the cluster may have the whole pipeline paused
	rewound  bool                // a recovery has lost a change of a shard
	replays  atomic.Int64        // calls that have not ended

	timeline *Timeline
	runs     *runWatch
}

// appointment is something to do at a time.
type appointment struct {
	at time.Duration
	do func() error
}

// plan adds an appointment to the agenda.
func (d *director) plan(at time.Duration, do func() error) {
	i := sort.Search(len(d.agenda), func(i int) bool { return d.agenda[i].at <= at })
	d.agenda = slices.Insert(d.agenda, i, appointment{at, do})
}

// run keeps the appointments until there are none, one fails or ctx is done. While it waits, it kills the nodes that
// records crash.
func (d *director) run(ctx context.Context) error {
	for len(d.agenda) > 0 {
		next := d.agenda[len(d.agenda)-1]
		if wait := next.at - d.net.Now(); wait > 0 {
			select {
			case <-time.After(wait):
			case c := <-d.cluster.load.Crashes():
				d.crashed(c)
			case <-ctx.Done():
			}
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			continue
		}
		d.agenda = d.agenda[:len(d.agenda)-1]
		if err := next.do(); err != nil {
			return err
		}
	}
	return nil
}

// crashed kills the node that a record crashes. The node starts again after restartPause, as with a supervisor.
func (d *director) crashed(c load.Crash) {
	for _, m := range d.cluster.up() {
		if m.life.id == c.Node {
			d.cluster.history.Add(check.Event{Kind: check.EventCrashed, Node: c.Node, Record: c.Record})
			d.cluster.kill(m)
			d.plan(d.net.Now()+restartPause, func() error { return d.bringBack(m) })
		}
	}
}

// prepare plans the starts of all nodes, the bootstrap node first, and all steps.
func (d *director) prepare() {
	bootstrap := d.cluster.bootstrap
	at := time.Duration(0)
	for i, m := range append([]*member{bootstrap}, d.cluster.members...) {
		if i > 0 && m == bootstrap {
			continue
		}
		d.plan(at, func() error { return d.cluster.start(m) })
		at += time.Duration(draw.Unit(draw.Mix(d.cluster.seed, draw.Hash(m.name))) * float64(startApart))
	}
	for i, st := range d.scenario.steps {
		d.plan(st.at, func() error { return d.carryOut(i, st) })
	}
}

// carryOut begins step i and plans its end.
func (d *director) carryOut(i int, st step) error {
	sides := d.sides(i, st)
	var first []*member
	if len(sides) > 0 {
		first = sides[0]
	}
	if len(first) == 0 && st.act.groups != nil {
		if !d.postponed(i, st) {
			d.show(st, ": there is no such node now", true)
		}
		return nil
	}
	if st.act.verb == verbRerun {
		d.rerun(i, st)
		return nil
	}
	end := d.scenario.Length
	if st.lasts > 0 {
		end = min(end, st.at+st.lasts)
	}
	var undo func() error
	switch st.act.verb {
	case verbKill, verbDrain, verbRestart, verbCrash, verbMove:
		undo, end = d.remove(st, first, end)
	case verbLose:
		sides[0] = d.cluster.onMachinesOf(first)
		undo, end = d.remove(st, sides[0], end)
	case verbWipe, verbReinstall:
		undo, end = d.wipe(st, first)
	case verbExpect: // The checks read it from the scenario.
		undo = func() error { return nil }
	case verbAdd:
		d.add(st)
	case verbReplace:
		for _, m := range first {
			for _, role := range m.roles {
				d.cluster.load.Replace(role, m.name)
			}
		}
	case verbFreeze, verbStall, verbSlow, verbBusy, verbFull, verbBreak, verbLag:
		undo = d.hinder(st, first)
	case verbOmit:
		undo = d.omit(st)
	case verbPause:
		undo = d.pause(st)
	case verbRecover:
		undo = d.recover(st, first[0])
	case verbRotate:
		d.rotate(i, st)
	case verbReplay:
		d.replay(i)
	default:
		undo = d.disturb(st, sides)
	}
	row := d.show(st, drawnText(st, sides), undo == nil)
	if undo != nil {
		d.plan(end, func() error {
			d.healed = d.net.Now()
			d.timeline.Faults[row].To = d.healed
			return undo()
		})
	}
	return nil
}

// show adds a step to the timeline, and returns its row. If the step is not over, its end is added later.
func (d *director) show(st step, more string, over bool) (row int) {
	text, _, _ := strings.Cut(st.text, " for ") // the timeline draws how long it lasts
	span := Span{Step: st.text, Text: text + more, From: d.net.Now(), To: -1}
	if over {
		span.To = span.From
	}
	d.timeline.Faults = append(d.timeline.Faults, span)
	return len(d.timeline.Faults) - 1
}

// remove ends the nodes of members. At the time back undo starts others in their place; nil = they stay away.
func (d *director) remove(st step, members []*member, end time.Duration) (undo func() error, back time.Duration) {
	for _, m := range members {
		if st.act.verb == verbDrain {
			d.cluster.drain(m)
			continue
		}
		d.cluster.kill(m)
		if st.act.verb == verbCrash || st.act.verb == verbLose {
			m.disk.Cut()
		}
	}
	switch {
	case st.act.verb == verbRestart, st.act.verb == verbMove:
		end = min(d.scenario.Length, st.at+restartPause)
	case st.lasts == 0:
		d.healed = d.net.Now() // from now on the other nodes must do the work
		return nil, 0
	}
	return func() error {
		for _, m := range members {
			if st.act.verb == verbMove {
				d.cluster.move(m)
			}
		}
		d.bringAllBack(members)
		return nil
	}, end
}

// bringAllBack starts the nodes of members in any order.
func (d *director) bringAllBack(members []*member) {
	now := d.net.Now()
	for _, m := range members {
		at := now
		if len(members) > 1 {
			at += time.Duration(draw.Unit(draw.Mix(draw.Mix(d.cluster.seed, uint64(now)), draw.Hash(m.name))) * float64(bootsApart))
		}
		d.plan(at, func() error { return d.bringBack(m) })
	}
}

// bringBack starts the node of a member, unless another step has started it or keeps it away.
func (d *director) bringBack(m *member) error {
	d.healed = d.net.Now()
	if m.due = m.lost > 0; m.due || m.life != nil {
		return nil
	}
	if now := d.net.Now(); now < d.scenario.Length && d.cluster.holdsDir(m) { // To wait here would delay the other steps.
		d.cluster.forceStop(m)
		d.plan(now+settleEvery, func() error { return d.bringBack(m) })
		return nil
	}
	return d.cluster.start(m)
}

// add makes new members and plans the starts of their nodes.
func (d *director) add(st step) {
	n := len(d.cluster.nodesByRole()[st.act.role])
	for i := range st.act.count {
		name := nodeName(st.act.role, n+i+1)
		m := d.cluster.place(name, d.scenario.rolesOf(name))
		m.ephemeral = d.scenario.isEphemeral(name)
		at := d.net.Now() + time.Duration(i)*startApart/time.Duration(st.act.count)
		d.plan(at, func() error { return d.cluster.start(m) })
	}
}

// disturb begins a fault of the network.
func (d *director) disturb(st step, sides [][]*member) (undo func() error) {
	a := st.act
	scope := fault.Scope{Both: a.both}
	if len(sides) > 0 {
		scope.From = namesOf(sides[0])
	}
	if len(sides) > 1 {
		scope.To = namesOf(sides[1])
	}
	var f fault.Fault
	switch a.verb {
	case verbPartition:
		groups := make([][]string, len(sides))
		for i, side := range sides {
			groups[i] = namesOf(side)
		}
		f, scope = fault.NewPartition(groups), fault.Scope{}
	case verbCut:
		f = fault.Cut{}
	case verbLoss:
		f = fault.Loss{Share: a.share}
		if a.burst > 0 {
			f = fault.NewBurst(a.share, a.burst)
		}
	case verbDuplicate:
		f = fault.Duplicate{Share: a.share}
	case verbReorder:
		f = fault.Reorder{Share: a.share, By: a.delay}
	case verbDelay:
		f = fault.Delay{Base: a.delay, Jitter: a.jitter}
	case verbBandwidth:
		f = fault.NewBandwidth(float64(a.bytes), a.queue)
	case verbMTU:
		f = fault.MTU{Bytes: a.bytes}
	}
	lift := d.net.Impose(f, scope)
	d.cluster.history.Add(check.Event{Kind: check.EventFaultBegin, Text: st.text})
	return func() error {
		lift()
		d.cluster.history.Add(check.Event{Kind: check.EventFaultEnd, Text: st.text})
		return nil
	}
}

// sides returns the members that step i names, one list for each group of its targets.
func (d *director) sides(i int, st step) (sides [][]*member) {
	var rest []int // the sides that get all members which no other side names
	named := make(map[*member]bool)
	for k, g := range st.act.groups {
		var side []*member
		for j, t := range g {
			if t.word == "rest" {
				rest = append(rest, k)
				continue
			}
			for _, m := range d.find(st, t, draw.Mix(draw.Mix(d.cluster.seed, uint64(i)), uint64(j))) {
				if !named[m] {
					named[m] = true
					side = append(side, m)
				}
			}
		}
		sides = append(sides, side)
	}
	for _, k := range rest {
		for _, m := range d.cluster.members {
			if !named[m] && !m.wiped {
				sides[k] = append(sides[k], m)
			}
		}
	}
	return sides
}

// find returns the members that one target names. chance picks one if the target is random. Steps about nodes leave
// out members without a node.
func (d *director) find(st step, t target, chance uint64) (found []*member) {
	removes := slices.Contains(removingVerbs, st.act.verb)
	wipes := slices.Contains(wipingVerbs, st.act.verb)
	forGood := removes && st.lasts == 0 && st.act.verb != verbRestart && st.act.verb != verbMove && !wipes
	needsNode := removes || st.act.verb == verbRecover || slices.Contains(hinderingVerbs, st.act.verb)
	leader, _ := d.cluster.leader()
	voters, _ := d.cluster.voters()
	for _, m := range d.cluster.members {
		fits := m.name == t.word || slices.Contains(m.roles, t.word)
		switch t.word {
		case "leader":
			fits = m == leader
		case "voter":
			fits = slices.Contains(voters, m)
		case "follower":
			fits = m != leader && slices.Contains(voters, m)
		default:
			fits = fits || slices.Contains(d.scenario.namedBy(target{word: t.word}), m.name) || d.scenario.inClass(m, t.word)
		}
		if t.replica {
			fits = d.cluster.isReplica(m, t.word)
		}
		if !fits || m.wiped || needsNode && m.life == nil || t.random && removes && !d.cluster.mayLose(m) {
			continue
		}
		if t.random && wipes && !d.maySpare(m) {
			continue
		}
		if t.random && forGood && d.scenario.needs(m) {
			continue // the run rightly waits for it
		}
		if t.random && st.act.verb == verbBreak && !d.cluster.hasSoundPeer(m, d.scenario.hindered(st, m.name)) {
			continue // All records would rightly become dead letters.
		}
		found = append(found, m)
	}
	if t.random && len(found) > 1 {
		k := int(draw.Unit(chance) * float64(len(found)))
		found = found[k : k+1]
	}
	return found
}

// needs reports whether chance must not remove a member for good: it has a whole role, or shares roles and is the only node of one.
func (s *Scenario) needs(m *member) bool {
	if s.placed != nil {
		return s.orphaned(m.name) != nil
	}
	return len(m.roles) > 0 && slices.Contains(s.whole(), m.roles[0])
}

func namesOf(members []*member) []string {
	names := make([]string, 0, len(members)) // never nil: in a scope nil means all nodes
	for _, m := range members {
		names = append(names, m.name)
	}
	return names
}

// drawnText returns the names of the nodes that chance or the log decided on.
func drawnText(st step, sides [][]*member) string {
	var drawn []string
	for i, g := range st.act.groups {
		if slices.ContainsFunc(g, func(t target) bool { return t.random || t.replica || slices.Contains(votingClasses, t.word) }) {
			drawn = append(drawn, strings.Join(namesOf(sides[i]), " "))
		}
	}
	if len(drawn) == 0 {
		return ""
	}
	return fmt.Sprintf(" (%s)", strings.Join(drawn, " | "))
}

// hinder slows nodes down, breaks them, stops their work or their packets, or fills or slows their disks.
func (d *director) hinder(st step, members []*member) (undo func() error) {
	lives := make([]*life, len(members))
	var restores []func()
	for i, m := range members {
		lives[i] = m.life
		switch st.act.verb {
		case verbFreeze:
			d.cluster.freeze(m.life)
			continue
		case verbFull:
			m.disk.Fill(1)
		case verbLag:
			m.disk.Lag(st.act.delay)
		default:
			for _, role := range d.scenario.hindered(st, m.name) {
				restores = append(restores, changePace(m.life.paces[role], st.act))
			}
		}
		d.cluster.history.Add(check.Event{Kind: check.EventFaultBegin, Node: m.life.id, Text: st.text})
	}
	return func() error {
		for _, restore := range restores {
			restore()
		}
		for i, l := range lives {
			switch st.act.verb {
			case verbFreeze:
				if members[i].life == l { // it was not killed meanwhile
					d.cluster.thaw(l)
				}
				continue
			case verbFull:
				members[i].disk.Fill(-1)
			case verbLag:
				members[i].disk.Lag(-st.act.delay)
			}
			d.cluster.history.Add(check.Event{Kind: check.EventFaultEnd, Node: l.id, Text: st.text})
		}
		return nil
	}
}

// changePace stalls, slows or breaks one role of a node, or makes it busy.
func changePace(pace *load.Pace, a action) (restore func()) {
	switch a.verb {
	case verbStall:
		pace.Hold()
		return pace.Release
	case verbSlow:
		pace.Stretch(a.factor)
		return func() { pace.Stretch(1 / a.factor) }
	case verbBusy:
		pace.Refuse(1)
		return func() { pace.Refuse(-1) }
	}
	pace.Break(1)
	return func() { pace.Break(-1) }
}
