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

// This file has the differences that docs/explanation/guarantees.md allows. The Run's mu is held throughout.

const dataDirRemedy = "start the nodes with --data-dir (in a scenario: disks)"

// A cause is a setting of the pipeline, together with what has happened to it in a run.
type cause struct {
	Finding
	allows  func(*difference) bool // nil = none
	shown   bool                   // It is reported.
	stops   bool                   // It may keep the pipeline from finishing.
	waits   bool                   // What is missing is not lost.
	recount func(*difference)      // corrects the counts of what it allows; may be nil

	plan    *plan.Plan
	tainted map[string]bool // These roles are downstream of a whole role whose input it has changed.
}

func (c *cause) explains(d *difference) bool {
	return d.input == 0 && c.tainted[d.role] || c.allows != nil && c.allows(d)
}

// take makes c the cause of a difference.
func (c *cause) take(d *difference) {
	c.shown = true
	if c.waits && d.Changed == 0 && (d.Lost > 0 || d.foreign) { // A line at a port dead is no repeat.
		d.Counts = Counts{Waiting: d.Lost}
	}
	if c.recount != nil {
		c.recount(d)
	}
	if !d.dead {
		maps.Copy(c.tainted, c.plan.Downstream(d.role))
	}
}

// causes lists what may explain the differences of the run, the narrowest first.
func (r *Run) causes(differences []difference) []*cause {
	roles := r.p.File.Pipeline.Graph.Roles()
	var all []*cause
	for _, of := range []func(string) *cause{r.sinkRepeats, r.tapForgets, r.tapRepeats, r.stateLost} {
		for _, role := range roles {
			all = append(all, of(role))
		}
	}
	if r.end.Stuck != "" {
		all = append(all, r.standstills(r.end)...)
		all = append(all, r.stateOutdated())
	}
	for _, role := range roles {
		all = append(all, r.unsteadiness(role, differences))
		all = append(all, r.races(role)...)
		all = append(all, r.stateRaces(role))
	}
	all = append(all, r.deadLetters(differences))
	all = slices.DeleteFunc(all, func(c *cause) bool { return c == nil || r.p.opt.Exact && !c.Loses })
	for _, c := range all {
		c.plan = r.p.plan
		c.tainted = make(map[string]bool)
	}
	return all
}

// about returns a cause whose text completes "role NAME".
func (r *Run) about(role, text, remedy string, allows func(*difference) bool) *cause {
	role = r.p.written(role)
	return &cause{Finding: Finding{Role: role, Text: "role " + role + " " + text, Remedy: remedy}, allows: allows}
}

// downstream allows any difference in what a role emits or gives up.
func (r *Run) downstream(role string) func(*difference) bool {
	roles := r.p.plan.Downstream(role)
	return func(d *difference) bool { return roles[d.role] || d.dead && d.role == role }
}

// beyond allows any difference in what an edge carries.
func (r *Run) beyond(e plan.OutEdge) func(*difference) bool {
	further := r.downstream(e.To)
	return func(d *difference) bool { return d.role == e.To || further(d) }
}

func (r *Run) sinkRepeats(role string) *cause {
	sink := r.p.File.Roles[role].Sink
	switch repeats := kinds.SinkTraits(sink).Repeats; {
	case sink == nil, repeats == connector.DuplicatesNever:
		return nil
	case repeats == connector.DuplicatesOnOtherNode:
		return r.about(role, "drops only the duplicates that come to the same node", "serve it on one node with --data-dir, or use a postgres sink",
			func(d *difference) bool {
				return d.role == role && d.Repeated > 0 && d.Repeated <= uint64(d.got.again) && d.got.elsewhere > 0
			})
	}
	return r.about(role, "writes again what was stored but not acked", "use a sink that drops duplicates, such as file or postgres",
		func(d *difference) bool { return d.role == role && d.Repeated > 0 && d.Repeated <= uint64(d.got.again) })
}

// forgetting says what a tap loses when its node dies. It returns false if the role loses nothing.
func forgetting(name string, t *kinds.Tap) (Finding, bool) {
	what := "a program"
	if kinds.TapTraits(t).Stdin {
		what = "stdin"
	}
	return Finding{
		Role: name, Loses: true, Text: "role " + name + " reads " + what + ", and loses its unacked lines when its node dies",
		Remedy: "use a tap that resumes, such as file or kafka",
	}, t != nil && recoveryOf(t) == forgets
}

func (r *Run) tapForgets(role string) *cause {
	finding, ok := forgetting(role, r.p.File.Roles[role].Tap)
	if !ok {
		return nil
	}
	gone := make(map[root]bool)
	for _, in := range r.inputs {
		if in.role != role || in.opens < 2 && r.isUp(in.node) {
			continue
		}
		for n, acked := range in.acked[:in.next] {
			if !acked {
				gone[root{in.number, n}] = true
			}
		}
	}
	return &cause{Finding: finding, shown: len(gone) > 0, allows: func(d *difference) bool { return gone[d.root] && (d.Lost > 0 || d.dead) }}
}

func (r *Run) tapRepeats(role string) *cause {
	renamed := func(d *difference) bool { return d.Repeated > 0 && d.got.renamed && r.inputs[d.input-1].role == role }
	switch tap := r.p.File.Roles[role].Tap; {
	case tap == nil:
	case recoveryOf(tap) == retries:
		return r.about(role, "gives new IDs to what its client sends again", "use a sink with upsert, or a tap that resumes", renamed)
	case !r.lives[0].durable:
		return r.about(role, "has lost its checkpoint, and has read its input again", dataDirRemedy, renamed)
	}
	return nil
}

// isUp reports whether a node of that name runs.
func (r *Run) isUp(name string) bool {
	return slices.ContainsFunc(r.lives, func(l *life) bool { return l.name == name && !l.ended })
}

// standstills lists what a pipeline that has not finished may rightly wait for.
func (r *Run) standstills(end Ending) (all []*cause) {
	for _, name := range r.p.roles() {
		role := r.p.File.Roles[name]
		served := slices.ContainsFunc(r.lives, func(l *life) bool { return !l.ended && slices.Contains(l.roles, name) })
		stranded := slices.ContainsFunc(r.inputs, func(in *input) bool { return in.role == name && in.node != "" && !r.isUp(in.node) })
		holderGone := slices.ContainsFunc(r.cfg.Nodes[name], func(node string) bool { return !r.isUp(node) })
		switch {
		case stranded && kinds.TapTraits(role.Tap).Sharable:
			all = append(all, r.about(name, "has input that only its lost node sees", r.p.sharingRemedy(name), nil))
		case stranded:
			all = append(all, r.about(name, "has input that only its lost node sees", "use a tap that two nodes share, such as kafka", nil))
		case !served && r.stateLost(r.p.plan.StateOwner(name)) != nil: // That cause says it.
		case !served:
			all = append(all, r.about(name, "has no node left", r.p.spareRemedy(name), nil))
		case holderGone && role.Takeover == topology.TakeoverNever:
			all = append(all, r.about(name, "waits for its lost node", "give takeover a time", nil))
		}
	}
	durable := r.lives[0].durable
	switch {
	case end.Leaderless && durable:
		all = append(all, &cause{Finding: Finding{Text: "a majority of the voters is gone", Remedy: "run weir cluster recover, or have more voters"}})
	case end.Leaderless:
		all = append(all, &cause{Finding: Finding{Text: "a majority of the voters has lost its votes", Remedy: dataDirRemedy}})
	case !durable && strings.Contains(end.Stuck, "dead letter"):
		all = append(all, &cause{Finding: Finding{Text: "dead letters wait for a node with a data directory", Remedy: dataDirRemedy}})
	}
	for _, c := range all {
		c.stops = true
		c.waits = true
		c.allows = func(d *difference) bool { return d.Lost > 0 && !r.isAcked(d.root) }
	}
	return all
}

// unsteadiness is about a role that has made two different outputs of one input.
func (r *Run) unsteadiness(role string, differences []difference) *cause {
	example := r.unsteady[role]
	remedy := "compute it from the record alone, without the clock, chance or earlier records, or use a sink with upsert"
	if before, now := r.cfg.Reference.printed[role], r.printed[role]; len(now) > 0 && len(now) == len(before) && r.p.File.Roles[role].Every == 0 {
		sameInput := !slices.ContainsFunc(differences, func(d difference) bool { return d.role == role }) && r.stateLost(role) == nil
		if a, b := sorted(before), sorted(now); sameInput && a != b {
			example = contrast(a, b)
			remedy = "sort its input first, and use neither the clock nor chance"
		}
	}
	if example == "" {
		return nil
	}
	downstream := r.downstream(role)
	c := r.about(role, "is not deterministic: its output differs on redelivery, so lines repeat where a result was half stored", remedy,
		func(d *difference) bool { return downstream(d) && !r.hasSecondResult(d) })
	c.Example = example
	c.shown = true
	return c
}

// sorted returns the lines of several results in order.
func sorted(results map[string]string) string {
	var all []string
	for _, text := range results {
		all = slices.AppendSeq(all, strings.Lines(text))
	}
	slices.Sort(all)
	return strings.Join(all, "")
}

// races lists the settings of a role by which timing decides what arrives where.
func (r *Run) races(name string) (all []*cause) {
	role := r.p.File.Roles[name]
	for _, e := range r.p.plan.OutEdges(name) {
		switch {
		case e.Drops != "":
			c := r.about(name, "has a lossy edge to "+e.To, "remove lossy from that edge", r.beyond(e))
			c.Loses = true
			all = append(all, c)
		case e.Port == topology.PortErr:
			all = append(all, r.about(name, "emits the stderr of each attempt", "print results to stdout", r.beyond(e)))
		}
	}
	if role.Send == topology.SendSplit {
		all = append(all, r.splitting(name))
	}
	if role.Merge != nil && role.Merge.Timeout > 0 {
		all = append(all, r.about(name, "gives up on parts that a fault delays", "raise the timeout of its merge", r.downstream(name)))
	}
	return all
}

// splitting is about the records that a role with send: split has sent another way than in the undisturbed run.
func (r *Run) splitting(role string) *cause {
	moved := make(map[root]bool)
	surplus := make(map[root]int) // deliveries beyond those of the undisturbed run
	for _, e := range r.p.plan.OutEdges(role) {
		before := r.cfg.Reference.dealt[e.To]
		for d := range r.dealt[e.To] {
			moved[d.root] = moved[d.root] || !before[d]
			surplus[d.root]++
		}
		for d := range before {
			surplus[d.root]--
		}
	}
	reaches := r.downstream(role)
	c := r.about(role, "sends each delivery to whichever role has room", "use route in place of send: split", func(d *difference) bool {
		return moved[d.root] && reaches(d)
	})
	c.recount = func(d *difference) {
		switch {
		case d.Lost > 0: // They are in another branch,
			d.Counts = Counts{Changed: d.Lost}
		case surplus[d.root] <= 0: // where they are no repeats.
			d.Repeated = min(d.Repeated, uint64(d.got.again))
		}
	}
	return c
}

// deadLetters is about records that have become dead letters, which they have not in the undisturbed run.
func (r *Run) deadLetters(differences []difference) *cause {
	given := make(map[root]bool)
	pastDead := make(map[string]bool)
	for _, name := range r.p.plan.Roles() {
		maps.Copy(pastDead, r.p.plan.DownstreamOfPort(name, topology.PortDead))
	}
	for _, d := range differences {
		if d.foreign && (d.dead || pastDead[d.role]) {
			given[d.root] = true
		}
	}
	finding := Finding{Text: "faults have used up the attempts of records, which are dead letters", Remedy: "run weir dead replay, or raise attempts"}
	return &cause{Finding: finding, waits: true, allows: func(d *difference) bool { return given[d.root] }}
}
