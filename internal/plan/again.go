package plan

// What a second run, a replay or a restart means for each role.

import (
	"fmt"
	"maps"
	"slices"

	"weir/internal/connector"
	"weir/internal/connector/fileseries"
	"weir/topology"
)

// RerunBehavior says what a role does in a second run. It completes a sentence about the role.
type RerunBehavior string

const (
	RerunStateless RerunBehavior = "" // The role keeps nothing from run to run.

	RerunResumes      RerunBehavior = "continues after what it has read"
	RerunStartsOver   RerunBehavior = "starts over"
	RerunReadsOnlyNew RerunBehavior = "takes only what arrives while it runs"
	RerunKeepsState   RerunBehavior = "continues with its state"
	RerunKeepsWindows RerunBehavior = "continues with its open windows, and closed ones stay closed"
	RerunStartsEmpty  RerunBehavior = "begins empty"

	// These are for a role with one result of all its input. They also hold for the lines of a replay.
	RerunSeparateResult   RerunBehavior = "gives a result of the new lines"
	RerunCumulativeResult RerunBehavior = "gives a result of all lines so far"
	RerunRejectsInput     RerunBehavior = "refuses new lines" // Neither result would be right in all sinks.

	RerunAppends           RerunBehavior = "appends"
	RerunReplacesFile      RerunBehavior = "replaces its file"
	RerunReplacesSomeFiles RerunBehavior = "replaces the files for which it has lines, and keeps the others"
	RerunRenamesFile       RerunBehavior = "renames its old file, and writes a new one"
	RerunAddsFiles         RerunBehavior = "adds files, or replaces those of the same name"
	RerunUpserts           RerunBehavior = "replaces rows by their key"
)

func (p *Plan) again(name string) RerunBehavior {
	r := p.of(name)
	switch {
	case r.tap.Listens, r.tap.Unserved, r.tap.Jobs != nil:
		return RerunReadsOnlyNew
	case r.kind == KindTap && (r.tap.Resumes && p.way.DataDir || p.commits(name)):
		return RerunResumes
	case r.tap.SkipsOld:
		return RerunReadsOnlyNew
	case r.kind == KindTap:
		return RerunStartsOver
	case r.kind.HasState() && !p.way.DataDir:
		return RerunStartsEmpty
	case r.kind == KindOperator && r.step.Window != nil:
		return RerunKeepsWindows
	case r.kind == KindOperator:
		return RerunKeepsState
	case r.kind.HasState():
		return p.LateInputPolicy(name)
	case r.sink.Upserts:
		return RerunUpserts
	case r.kind != KindSink, r.Sink.Discard, r.sink.Results:
		return RerunStateless
	case r.sink.RecordName != "":
		return RerunAddsFiles
	case r.sink.File == "", r.sink.Rotates, r.Sink.Append, p.way.DataDir:
		return RerunAppends
	case p.way.Keep:
		return RerunRenamesFile
	case p.feedOf(name).Continues:
		return RerunAppends
	case fileseries.HasField(r.sink.File):
		return RerunReplacesSomeFiles
	}
	return RerunReplacesFile
}

// MayRepeatInput reports whether a role is a tap that keeps no position, and may give the same lines at its next start.
func (p *Plan) MayRepeatInput(name string) bool {
	r := p.of(name)
	return r.kind == KindTap && !r.tap.Resumes && !r.tap.Endless
}

// IsTotaling reports whether a role makes one result of all its input.
func (p *Plan) IsTotaling(name string) bool {
	r := p.of(name)
	return (r.kind == KindTotal || r.kind == KindWhole) && r.Every == 0
}

// FeedsWholeInputRole reports whether a role downstream of a role acks its input before it has a result.
func (p *Plan) FeedsWholeInputRole(name string) bool {
	for after := range p.Downstream(name) {
		if r := p.of(after); r.kind.HasState() && !r.step.Stateful {
			return true
		}
	}
	return false
}

// volatileAcks reports whether a crash can lose lines of a tap after they are acked. The tap then commits nothing outside weir.
func (p *Plan) volatileAcks(tap string) bool { return !p.way.DataDir && p.FeedsWholeInputRole(tap) }

// commits reports whether a tap stores its position outside weir.
func (p *Plan) commits(tap string) bool { return p.of(tap).tap.Commits && !p.volatileAcks(tap) }

// feedOf describes the taps of a sink.
func (p *Plan) feedOf(sink string) (feed connector.UpstreamTaps) {
	feed.Fleeting = p.fleeting(sink)
	for name := range p.Upstream(sink) {
		switch t := p.of(name).tap; {
		case p.commits(name):
			feed.Continues = true
		case t.Resumes && t.Jobs == nil:
			feed.Restarts = true
		}
	}
	return feed
}

// LateInputPolicy decides what a whole role does with lines that come after its first result: Apart, Added or Refused.
func (p *Plan) LateInputPolicy(name string) RerunBehavior {
	if !p.IsTotaling(name) {
		return RerunSeparateResult
	}
	var upserts, appends, chained bool
	for after := range p.along(name, carriesResults) {
		switch r := p.of(after); {
		case r.kind.HasState():
			chained = true
		case r.sink.Upserts:
			upserts = true
		case r.kind == KindSink:
			appends = true
		}
	}
	if !upserts {
		return RerunSeparateResult
	}
	allAgain := true // Each run brings the whole input.
	onlyNew := true  // A second run brings only lines that no run had, or its tap notices.
	for before := range p.Upstream(name) {
		switch r := p.of(before); {
		case r.step.DropsRepeats: // It drops what an earlier run has brought.
			allAgain = false
		case r.kind.HasState():
			chained = true
		case r.kind == KindTap:
			allAgain = allAgain && p.MayRepeatInput(before)
			onlyNew = onlyNew && (r.tap.Rereadable || r.tap.Commits)
		}
	}
	window := p.of(name).step.Window
	sessions := window != nil && window.Sessions // A further line may join two, and upsert cannot remove the row of the second.
	switch {
	case allAgain:
		return RerunSeparateResult
	case appends, chained, !onlyNew, sessions:
		return RerunRejectsInput
	}
	return RerunCumulativeResult
}

// carriesResults reports whether an edge is not one for dead letters or stderr.
func carriesResults(e topology.Edge) bool {
	return e.Port != topology.PortDead && e.Port != topology.PortErr
}

// countedOf says what whole roles keep of the lines of a tap.
func (p *Plan) countedOf(tap string) (c connector.Counted) {
	for _, name := range slices.Sorted(maps.Keys(p.Downstream(tap))) {
		if p.IsTotaling(name) && !c.ForEver {
			c.By = name
			c.ForEver = p.LateInputPolicy(name) == RerunCumulativeResult
		}
		if p.of(tap).tap.Commits && p.Kind(name).HasState() {
			c.Keeper = p.written(name)
		}
		if p.of(tap).tap.Commits && p.LateInputPolicy(name) != RerunSeparateResult {
			c.Replaces = p.written(name)
		}
	}
	return c
}

// written returns the role of the file for which a role keeps state. It is the inverse of Keeper.
func (p *Plan) written(keeper string) string {
	if p.Kind(keeper) == KindTotal {
		return p.index.In(keeper)[0].From
	}
	return keeper
}

// WouldCountTwice reports whether a role would count the lines of a tap twice if that started over. A dedupe between them prevents it.
func (p *Plan) WouldCountTwice(tap, name string) bool {
	dropsRepeats := func(role string) bool { return p.of(role).step.DropsRepeats }
	return p.of(name).kind.HasState() && !dropsRepeats(name) && p.index.Downstream(dropsRepeats, tap)[name]
}

// CheckSchedule refuses a schedule under which a later run could not give the right totals.
func (p *Plan) CheckSchedule() error {
	if !p.file.Pipeline.Schedule.Reads() {
		return nil
	}
	for _, name := range p.file.DeclaredRoles() {
		whole := p.StateOwner(name)
		if !p.IsTotaling(whole) {
			continue
		}
		if p.LateInputPolicy(whole) == RerunRejectsInput {
			return fmt.Errorf("role %s cannot have a schedule, since a run's result would replace the totals of earlier runs: "+
				"leave out upsert, so that each run adds its own rows", name)
		}
		for _, tap := range p.names {
			if p.MayRepeatInput(tap) && p.WouldCountTwice(tap, whole) {
				return fmt.Errorf("role %s cannot have a schedule, since role %s starts over after a failed run, and its lines would count twice: "+
					"put a dedupe between them, or read files", name, tap)
			}
		}
	}
	return nil
}

// CheckScheduledRole refuses a role at the start of its node that would fail a run of the schedule, perhaps at night.
func (p *Plan) CheckScheduledRole(name string) error {
	if p.file.Pipeline.Schedule.Reads() && !p.way.DataDir && p.Kind(p.StateOwner(name)).HasState() {
		return fmt.Errorf("role %s keeps its input from run to run of the schedule, so its node needs --data-dir", name)
	}
	return p.CheckSchedule()
}
