package simmodel

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"weir/consensus/state"
	"weir/internal/connector/kinds"
	"weir/node/api"
	"weir/sim/internal/check"
)

// These codes identify, in reports, the two properties that Run.Judge checks in addition to those of package check: the
// output equals that of the reference run, and the pipeline finishes.
const (
	propertySameOutput = "U1"
	propertyFinishes   = "U2"
)

// maxViolations limits how many differences are reported as violations. A longer list would not help to find the bug.
const maxViolations = 10

// Counts says by how many lines the sinks differ from those of the reference run, which has no faults.
type Counts struct {
	Repeated uint64 `json:"repeated"`
	Lost     uint64 `json:"lost"`
	Waiting  uint64 `json:"waiting"` // missing, but would arrive if a node returned or dead letters were replayed
	Changed  uint64 `json:"changed"`
}

// Add adds other to c.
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
			parts = append(parts, formatLineCount(n)+" "+[]string{"lost", "repeated", "changed", "waiting"}[i])
		}
	}
	return strings.Join(parts, ", ")
}

// A Finding describes a difference from the reference run that the pipeline's own settings allow, and how to avoid it.
type Finding struct {
	Counts
	Role    string `json:"role"` // empty if the finding concerns the cluster
	Text    string `json:"cause"`
	Example string `json:"example,omitempty"`
	Remedy  string `json:"remedy"`
	Loses   bool   `json:"loses"` // whether the setting can lose data, even if this run has lost none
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

// An Outcome summarizes how a run compares with the reference run.
type Outcome struct {
	Counts
	Compared uint64 // lines of output in the reference run
	Unused   uint64 // lines that the run was too short to read, of the longest sample input that the user gave for a tap
	Stuck    string // why the pipeline has not finished; empty if it has
	Findings []Finding
	Calls    []api.RoleCalls // for each role that calls an endpoint or an expensive program: the calls made and repeated
}

// A FinalState describes the state of the cluster at the end of a run.
type FinalState struct {
	Stuck      string // see Outcome.Stuck
	Leaderless bool
	Anew       bool // the cluster has started anew, because its only node restarted without a data directory
	Shards     []state.Shard
	Rewound    bool // "weir cluster recover" has rolled the Raft log back to before a change of a shard
	Split      bool // split brain: voters have returned after a recovery, and extended their old log

	StateUnusable   bool // the pipeline has failed, and the only replica of some state is outdated or lost
	DeadLettersWait bool // a running node has dead letters that no node can store
}

// An Evaluation is the complete result of Run.Judge.
type Evaluation struct {
	Outcome
	Tally      check.Tally // the numbers of lines that were read, acked, lost, duplicated and dead-lettered
	Violations []check.Violation
	Properties []check.Property
}

// A difference is one way in which the lines at a destination differ from those in the reference run. Exactly one of
// its counts is set.
//
// A destination is a group of lines that is compared as a unit: those that one source record has produced at one role or,
// if dead is set, in that role's dead letters. The fields input and record identify the source record. input numbers its
// partition from 1, and is 0 for the output of a whole-input role, which has no single source record.
type difference struct {
	destination
	Counts
	got        *storedLines
	wantLines  int    // number of lines at the destination in the reference run
	unexpected bool   // the destination has lines that it does not have in the reference run
	reordered  bool   // only the order of the lines differs
	example    string // one of the affected lines
}

// Judge evaluates the run by comparing it with the reference run, which has no faults:
//
//  1. For each source record, it compares the lines that have reached each destination. A lost line of one record
//     therefore cannot cancel out a duplicate of another.
//  2. It attributes each difference to the first cause that allows it. A cause is a setting or an event under which weir
//     does not promise the same output, such as a lossy edge. Such causes are reported as findings.
//  3. It reports a violation for each difference without a cause, and for a pipeline that is stuck without one.
func (r *Run) Judge(end FinalState) Evaluation {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.endState = end
	eval := Evaluation{Outcome: Outcome{Stuck: end.Stuck, Calls: r.callCountsLocked()}}
	now := time.Since(r.startedAt)
	differences := r.findDifferences(&eval)
	causes := r.possibleCauses(differences)
	for _, d := range differences {
		i := slices.IndexFunc(causes, func(c *differenceCause) bool { return c.explains(&d) })
		switch {
		case i >= 0:
			causes[i].attributeDifference(&d)
		case end.Stuck != "" && d.Lost > 0 && !r.isAcked(d.sourceRecord): // The pipeline is stuck and the source record is unacked, so its lines may still arrive.
			d.Counts = Counts{Waiting: d.Lost}
		case len(eval.Violations) < maxViolations:
			eval.Violations = append(eval.Violations, r.newViolation(&d, now))
		}
		if !r.isResult(d.destination) {
			continue
		}
		eval.Add(d.Counts)
		if i >= 0 {
			causes[i].Add(d.Counts)
		}
	}
	// In a check.Property, Rule is the property's code and Promise its description.
	sameOutput := check.Property{Rule: propertySameOutput, Checks: eval.Compared, Unit: "line", Violations: len(eval.Violations)}
	sameOutput.Promise = "the sinks hold what an undisturbed run gives, as far as the taps and sinks allow"
	finishes := check.Property{Rule: propertyFinishes, Promise: "the pipeline finishes, unless it has lost a node that it needs", Checks: 1, Unit: "run"}
	if end.Stuck != "" && !slices.ContainsFunc(causes, func(c *differenceCause) bool { return c.mayBlock }) {
		finishes.Violations++
		eval.Violations = append(eval.Violations, check.Violation{Rule: propertyFinishes, At: now, Text: "the pipeline has not finished: " + end.Stuck})
	}
	eval.Properties = []check.Property{sameOutput, finishes}
	for _, c := range causes {
		if c.reported || c.mayBlock && end.Stuck != "" {
			eval.Findings = append(eval.Findings, c.Finding)
		}
	}
	eval.Tally.Acked = r.ackedLines
	eval.Tally.Lost = eval.Lost
	eval.Tally.Duplicates = eval.Repeated
	for _, in := range r.inputs {
		eval.Tally.Read += uint64(in.next * in.blockLines) // records read, times lines per record
		eval.Tally.Abandoned += in.abandonedLines()
		// Unused tells users how much of their sample input was not read. It is left at 0 with the option Exact, which only the
		// simulator's generated pipelines set.
		if !r.pipeline.opt.Exact {
			eval.Unused = max(eval.Unused, uint64(max(len(in.sample)-len(in.acked)*in.blockLines, 0)))
		}
	}
	return eval
}

// isResult reports whether the lines at dest count as the pipeline's result. That is true for sinks. It is also true for
// the input of a whole-input role that emits periodically (the key "every"). Such a role's output depends on the clock and
// cannot be compared, so its input takes that place.
func (r *Run) isResult(dest destination) bool {
	role := r.pipeline.File.Roles[dest.role]
	return !dest.dead && (role.Sink != nil || role.Every > 0)
}

// isAcked reports whether a source record has been acked to its tap.
func (r *Run) isAcked(src sourceRecord) bool {
	return src.input > 0 && r.inputs[src.input-1].acked[src.record]
}

// findDifferences compares all destinations with the reference run, and adds the compared lines and the dead letters to
// the counts in eval. Differences that belong to a source record come first. The others follow in the order of the graph.
func (r *Run) findDifferences(eval *Evaluation) (all []difference) {
	p := r.pipeline.plan
	depth := make(map[string]int)
	for _, name := range p.Roles() {
		depth[name] = len(p.Upstream(name))
	}
	clockDependent := p.ClockDependentRoles()
	dests := maps.Clone(r.linesAt)
	maps.Copy(dests, r.cfg.Reference.linesAt)
	empty := new(storedLines)
	for dest := range dests {
		want, got := cmp.Or(r.cfg.Reference.linesAt[dest], empty), cmp.Or(r.linesAt[dest], empty)
		if dest.dead {
			eval.Tally.Letters += uint64(len(got.ids)) // dead letters
		}
		// Output downstream of a role that emits periodically depends on the clock, so it cannot be compared with the reference
		// run. It still must not contain duplicates.
		if dest.input == 0 && clockDependent[dest.role] {
			all = append(all, difference{destination: dest, Counts: Counts{Repeated: uint64(got.redelivered)}, got: got})
			continue
		}
		// An aggregate computes partial sums for each block, and its final stage adds them up. If timing decides how the lines are
		// divided into blocks, the partial sums differ between runs, so skip the input of that stage.
		if dest.input == 0 && !dest.dead && p.HasTimingDependentInput(dest.role) {
			continue
		}
		if r.isResult(dest) {
			eval.Compared += uint64(len(want.lines))
		}
		if !slices.Equal(want.lines, got.lines) {
			all = append(all, diffLines(dest, want.lines, got)...)
		}
		if got.outOfOrder || r.isOrdered(dest) && isShuffled(want.lines, got.lines) {
			all = append(all, difference{destination: dest, Counts: Counts{Changed: uint64(len(got.lines))}, got: got, reordered: true, example: got.lines[0]})
		}
	}
	all = slices.DeleteFunc(all, func(d difference) bool {
		// A repeated line does no harm among dead letters, or in a sink that overwrites rows by key (Upserts).
		harmless := d.Repeated > 0 && !d.unexpected && (d.dead || kinds.SinkTraits(r.pipeline.File.Roles[d.role].Sink).Upserts)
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

// diffLines compares the lines at dest, ignoring their order. A missing line and an unexpected line together count as
// one changed line. Some of the returned differences may have no counts.
func diffLines(dest destination, want []string, got *storedLines) []difference {
	lost := difference{destination: dest, got: got, wantLines: len(want)}
	repeated, changed := lost, lost
	remaining := make(map[string]int)
	for _, line := range want {
		remaining[line]++
	}
	var unexpected uint64
	for _, line := range got.lines {
		switch n, known := remaining[line]; {
		case !known:
			unexpected++
			changed.example = line
		case n == 0:
			repeated.Repeated++
			repeated.example = line
		default:
			remaining[line]--
		}
	}
	for _, line := range want {
		if remaining[line] > 0 {
			remaining[line]--
			lost.Lost++
			lost.example = line
		}
	}
	// Pair each unexpected line with a missing one to make a changed line. Unexpected lines that are left over form the
	// surplus, and count as repeated.
	changed.unexpected = true
	surplus := changed
	changed.Changed = min(unexpected, lost.Lost)
	lost.Lost -= changed.Changed
	surplus.Repeated = unexpected - changed.Changed
	return []difference{lost, repeated, changed, surplus}
}

// newViolation describes a difference that no cause allows. If it belongs to a source record, the violation includes
// that record's path through the history.
func (r *Run) newViolation(d *difference, now time.Duration) check.Violation {
	v := check.Violation{Rule: propertySameOutput, At: now}
	where := "role " + r.pipeline.declaredName(d.role)
	if d.dead {
		where = "the dead letters of " + where
	}
	what := d.Counts.String()
	if d.reordered {
		what = formatLineCount(d.Changed) + " out of order"
	}
	v.Text = fmt.Sprintf("%s in %s, such as %s", what, where, quoteExcerpt(d.example))
	if d.input == 0 {
		return v
	}
	// Attach the history's events for the record, which it identifies by the number of its first line.
	return r.cfg.History.WithPath(v, r.inputs[d.input-1].firstLine(d.record))
}
