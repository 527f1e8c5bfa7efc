package simmodel

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"weir/consensus"
	"weir/internal/connector/kinds"
	"weir/node/api"
	"weir/sim/check"
)

// The rules that Judge checks, beside those of package check.
const (
	ruleSame     = "U1"
	ruleFinishes = "U2"
)

// violationsMax is how many differences are reported. One is enough to find the cause.
const violationsMax = 10

// Counts says by how many lines the sinks differ from those of the undisturbed run.
type Counts struct {
	Repeated uint64 `json:"repeated"`
	Lost     uint64 `json:"lost"`
	Waiting  uint64 `json:"waiting"` // They would arrive if a node returned, or by a replay.
	Changed  uint64 `json:"changed"`
}

// Add adds other counts.
func (c *Counts) Add(other Counts) {
	c.Repeated += other.Repeated
	c.Lost += other.Lost
	c.Waiting += other.Waiting
	c.Changed += other.Changed
}

// String lists the counts that are not zero.
func (c Counts) String() string {
	var parts []string
	for i, n := range []uint64{c.Lost, c.Repeated, c.Changed, c.Waiting} {
		if n > 0 {
			parts = append(parts, lines(n)+" "+[]string{"lost", "repeated", "changed", "waiting"}[i])
		}
	}
	return strings.Join(parts, ", ")
}

// A Finding is a difference that the pipeline's own settings allow.
type Finding struct {
	Counts
	Role    string `json:"role"` // "" = it is about the cluster
	Text    string `json:"cause"`
	Example string `json:"example,omitempty"`
	Remedy  string `json:"remedy"`
	Loses   bool   `json:"loses"` // It loses data, also if this sample shows none missing.
}

func (f Finding) String() string {
	text := f.Text
	if f.Example != "" {
		text += " (" + f.Example + ")"
	}
	if f.Counts != (Counts{}) {
		text += ": " + f.Counts.String()
	}
	return text + "; remedy: " + f.Remedy
}

// An Outcome is how a run compares with the undisturbed one.
type Outcome struct {
	Counts
	Compared uint64 // lines that the undisturbed run has given
	Unused   uint64 // lines of the longest sample that the run was too short for
	Stuck    string // why the pipeline has not finished; "" = it has
	Findings []Finding
	Calls    []api.RoleCalls
}

// An Ending is the state of the cluster at the end of a run.
type Ending struct {
	Stuck      string // as in Outcome
	Leaderless bool
	Anew       bool // The only node has restarted without a data directory, and so has begun a new cluster.
	Shards     []consensus.Shard
	Rewound    bool // A recovery has lost a change of a shard.
	Split      bool // The lost voters have returned, and their old log has grown after the recovery.
}

// A Judgment is all that Judge finds.
type Judgment struct {
	Outcome
	Tally      check.Tally
	Violations []check.Violation
	Properties []check.Property
}

// A difference is one way in which a place differs from that of the undisturbed run. One of its counts is set.
type difference struct {
	place
	Counts
	got       *holding
	wanted    int    // The undisturbed run has so many lines there.
	foreign   bool   // It has lines that the undisturbed run has not.
	misplaced bool   // Its lines have changed only their order.
	line      string // an example
}

// Judge compares the run with its reference. Each difference needs a cause that allows it, or else is a violation.
func (r *Run) Judge(end Ending) Judgment {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.end = end
	j := Judgment{Outcome: Outcome{Stuck: end.Stuck, Calls: r.callsLocked()}}
	now := time.Since(r.began)
	differences := r.differences(&j)
	causes := r.causes(differences)
	for _, d := range differences {
		i := slices.IndexFunc(causes, func(c *cause) bool { return c.explains(&d) })
		switch {
		case i >= 0:
			causes[i].take(&d)
		case end.Stuck != "" && d.Lost > 0 && !r.isAcked(d.root):
			d.Counts = Counts{Waiting: d.Lost}
		case len(j.Violations) < violationsMax:
			j.Violations = append(j.Violations, r.violation(&d, now))
		}
		if !r.counts(d.place) {
			continue
		}
		j.Add(d.Counts)
		if i >= 0 {
			causes[i].Add(d.Counts)
		}
	}
	same := check.Property{Rule: ruleSame, Checks: j.Compared, Unit: "line", Violations: len(j.Violations)}
	same.Promise = "the sinks hold what an undisturbed run gives, as far as the taps and sinks allow"
	finishes := check.Property{Rule: ruleFinishes, Promise: "the pipeline finishes, unless it has lost a node that it needs", Checks: 1, Unit: "run"}
	if end.Stuck != "" && !slices.ContainsFunc(causes, func(c *cause) bool { return c.stops }) {
		finishes.Violations++
		j.Violations = append(j.Violations, check.Violation{Rule: ruleFinishes, At: now, Text: "the pipeline has not finished: " + end.Stuck})
	}
	j.Properties = []check.Property{same, finishes}
	for _, c := range causes {
		if c.shown || c.stops && end.Stuck != "" {
			j.Findings = append(j.Findings, c.Finding)
		}
	}
	j.Tally.Acked = r.acked
	j.Tally.Lost = j.Lost
	j.Tally.Duplicates = j.Repeated
	for _, in := range r.inputs {
		j.Tally.Read += uint64(in.next * in.block)
		if !r.p.opt.Exact { // Such samples are made up.
			j.Unused = max(j.Unused, uint64(max(len(in.sample)-len(in.acked)*in.block, 0)))
		}
	}
	return j
}

// counts reports whether the lines of a place are the pipeline's result. The input of a whole role is so only if its rows cannot be compared.
func (r *Run) counts(at place) bool {
	role := r.p.File.Roles[at.role]
	return !at.dead && (role.Sink != nil || role.Every > 0)
}

func (r *Run) isAcked(of root) bool { return of.input > 0 && r.inputs[of.input-1].acked[of.record] }

// differences compares all places, and counts their lines. Those of the taps' records come first, and the others in the order of the graph.
func (r *Run) differences(j *Judgment) (all []difference) {
	p := r.p.plan
	depth := make(map[string]int)
	for _, name := range p.Roles() {
		depth[name] = len(p.Upstream(name))
	}
	clocked := p.ClockDependentRoles()
	places := maps.Clone(r.stored)
	maps.Copy(places, r.cfg.Reference.stored)
	none := new(holding)
	for at := range places {
		want, got := cmp.Or(r.cfg.Reference.stored[at], none), cmp.Or(r.stored[at], none)
		if at.dead {
			j.Tally.Letters += uint64(len(got.ids))
		}
		if at.input == 0 && clocked[at.role] {
			all = append(all, difference{place: at, Counts: Counts{Repeated: uint64(got.again)}, got: got})
			continue
		}
		if at.input == 0 && !at.dead && p.HasTimingDependentInput(at.role) { // Only its totals can be compared.
			continue
		}
		if r.counts(at) {
			j.Compared += uint64(len(want.lines))
		}
		if !slices.Equal(want.lines, got.lines) {
			all = append(all, differ(at, want.lines, got)...)
		}
		if got.late || r.isOrdered(at) && isShuffled(want.lines, got.lines) {
			all = append(all, difference{place: at, Counts: Counts{Changed: uint64(len(got.lines))}, got: got, misplaced: true, line: got.lines[0]})
		}
	}
	all = slices.DeleteFunc(all, func(d difference) bool {
		harmless := d.Repeated > 0 && !d.foreign && (d.dead || kinds.SinkTraits(r.p.File.Roles[d.role].Sink).Upserts)
		return d.Counts == Counts{} || harmless
	})
	slices.SortStableFunc(all, func(a, b difference) int {
		return cmp.Or(b.input-a.input, depth[a.role]-depth[b.role], strings.Compare(a.role, b.role), a.record-b.record)
	})
	return all
}

// isShuffled reports whether two lists differ, but only in their order.
func isShuffled(a, b []string) bool {
	return !slices.Equal(a, b) && slices.Equal(slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b)))
}

// differ compares lines in any order. A missing line and a foreign one together count as one that has changed.
func differ(at place, want []string, got *holding) []difference {
	lost := difference{place: at, got: got, wanted: len(want)}
	repeated, changed := lost, lost
	due := make(map[string]int)
	for _, line := range want {
		due[line]++
	}
	var foreign uint64
	for _, line := range got.lines {
		switch n, known := due[line]; {
		case !known:
			foreign++
			changed.line = line
		case n == 0:
			repeated.Repeated++
			repeated.line = line
		default:
			due[line]--
		}
	}
	for _, line := range want {
		if due[line] > 0 {
			due[line]--
			lost.Lost++
			lost.line = line
		}
	}
	changed.foreign = true
	surplus := changed
	changed.Changed = min(foreign, lost.Lost)
	lost.Lost -= changed.Changed
	surplus.Repeated = foreign - changed.Changed
	return []difference{lost, repeated, changed, surplus}
}

// violation describes a difference that nothing allows, with the path of its record.
func (r *Run) violation(d *difference, now time.Duration) check.Violation {
	v := check.Violation{Rule: ruleSame, At: now}
	where := "role " + r.p.written(d.role)
	if d.dead {
		where = "the dead letters of " + where
	}
	what := d.Counts.String()
	if d.misplaced {
		what = lines(d.Changed) + " out of order"
	}
	v.Text = fmt.Sprintf("%s in %s, such as %s", what, where, excerpt(d.line))
	if d.input == 0 {
		return v
	}
	return r.cfg.History.WithPath(v, r.inputs[d.input-1].firstLine(d.record))
}
