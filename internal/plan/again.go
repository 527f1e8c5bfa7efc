package plan

// What a second run, a replay or a restart means for each role.

import (
	"fmt"
	"maps"
	"slices"

	"weir/internal/base/series"
	"weir/internal/connector"
	"weir/topology"
)

// Again says what a role does in a second run. It completes a sentence about the role.
type Again string

const (
	Nothing Again = "" // The role keeps nothing from run to run.

	Continues   Again = "continues after what it has read"
	StartsOver  Again = "starts over"
	TakesNew    Again = "takes only what arrives while it runs"
	KeepsState  Again = "continues with its state"
	KeepsClosed Again = "continues with its open windows, and closed ones stay closed"
	BeginsEmpty Again = "begins empty"

	// These are for a role with one result of all its input. They also hold for the lines of a replay.
	Apart   Again = "gives a result of the new lines"
	Added   Again = "gives a result of all lines so far"
	Refused Again = "refuses new lines" // Neither result would be right in all sinks.

	Appends      Again = "appends"
	Replaces     Again = "replaces its file"
	ReplacesSome Again = "replaces the files for which it has lines, and keeps the others"
	Renames      Again = "renames its old file, and writes a new one"
	AddsFiles    Again = "adds files, or replaces those of the same name"
	Upserts      Again = "replaces rows by their key"
)

func (p *Plan) again(name string) Again {
	r := p.of(name)
	switch {
	case r.tap.Listens, r.tap.Unserved, r.tap.Jobs != nil:
		return TakesNew
	case r.kind == KindTap && (r.tap.Resumes && p.way.DataDir || p.commits(name)):
		return Continues
	case r.tap.SkipsOld:
		return TakesNew
	case r.kind == KindTap:
		return StartsOver
	case r.kind.HasState() && !p.way.DataDir:
		return BeginsEmpty
	case r.kind == KindOperator && r.step.Window != nil:
		return KeepsClosed
	case r.kind == KindOperator:
		return KeepsState
	case r.kind.HasState():
		return p.LateLines(name)
	case r.sink.Upserts:
		return Upserts
	case r.kind != KindSink, r.Sink.Discard, r.sink.Results:
		return Nothing
	case r.sink.RecordName != "":
		return AddsFiles
	case r.sink.File == "", r.sink.Rotates, r.Sink.Append, p.way.DataDir:
		return Appends
	case p.way.Keep:
		return Renames
	case p.feedOf(name).Continues:
		return Appends
	case series.HasField(r.sink.File):
		return ReplacesSome
	}
	return Replaces
}

// MayRepeat reports whether a role is a tap that keeps no position, and may give the same lines at its next start.
func (p *Plan) MayRepeat(name string) bool {
	r := p.of(name)
	return r.kind == KindTap && !r.tap.Resumes && !r.tap.Endless
}

// Totals reports whether a role makes one result of all its input.
func (p *Plan) Totals(name string) bool {
	r := p.of(name)
	return (r.kind == KindTotal || r.kind == KindWhole) && r.Every == 0
}

// FeedsWhole reports whether a role downstream of a role acks its input before it has a result.
func (p *Plan) FeedsWhole(name string) bool {
	for after := range p.Downstream(name) {
		if r := p.of(after); r.kind.HasState() && !r.step.Stateful {
			return true
		}
	}
	return false
}

// volatileAcks reports whether a crash can lose lines of a tap after they are acked. The tap then commits nothing outside weir.
func (p *Plan) volatileAcks(tap string) bool { return !p.way.DataDir && p.FeedsWhole(tap) }

// commits reports whether a tap stores its position outside weir.
func (p *Plan) commits(tap string) bool { return p.of(tap).tap.Commits && !p.volatileAcks(tap) }

// feedOf describes the taps of a sink.
func (p *Plan) feedOf(sink string) (feed connector.Feed) {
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

// LateLines decides what a whole role does with lines that come after its first result: Apart, Added or Refused.
func (p *Plan) LateLines(name string) Again {
	if !p.Totals(name) {
		return Apart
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
		return Apart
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
			allAgain = allAgain && p.MayRepeat(before)
			onlyNew = onlyNew && (r.tap.Rereadable || r.tap.Commits)
		}
	}
	window := p.of(name).step.Window
	sessions := window != nil && window.Sessions // A further line may join two, and upsert cannot remove the row of the second.
	switch {
	case allAgain:
		return Apart
	case appends, chained, !onlyNew, sessions:
		return Refused
	}
	return Added
}

// carriesResults reports whether an edge is not one for dead letters or stderr.
func carriesResults(e topology.Edge) bool {
	return e.Port != topology.PortDead && e.Port != topology.PortErr
}

// countedOf says what whole roles keep of the lines of a tap.
func (p *Plan) countedOf(tap string) (c connector.Counted) {
	for _, name := range slices.Sorted(maps.Keys(p.Downstream(tap))) {
		if p.Totals(name) && !c.ForEver {
			c.By = name
			c.ForEver = p.LateLines(name) == Added
		}
		if p.of(tap).tap.Commits && p.Kind(name).HasState() {
			c.Keeper = p.written(name)
		}
		if p.of(tap).tap.Commits && p.LateLines(name) != Apart {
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

// CountsAgain reports whether a role would count the lines of a tap twice if that started over. A dedupe between them prevents it.
func (p *Plan) CountsAgain(tap, name string) bool {
	dropsRepeats := func(role string) bool { return p.of(role).step.DropsRepeats }
	return p.of(name).kind.HasState() && !dropsRepeats(name) && p.index.Downstream(dropsRepeats, tap)[name]
}

// CheckSchedule refuses a schedule under which a later run could not give the right totals.
func (p *Plan) CheckSchedule() error {
	if !p.file.Pipeline.Schedule.Reads() {
		return nil
	}
	for _, name := range p.file.WrittenRoles() {
		whole := p.Keeper(name)
		if !p.Totals(whole) {
			continue
		}
		if p.LateLines(whole) == Refused {
			return fmt.Errorf("role %s cannot have a schedule, since a run's result would replace the totals of earlier runs: "+
				"leave out upsert, so that each run adds its own rows", name)
		}
		for _, tap := range p.names {
			if p.MayRepeat(tap) && p.CountsAgain(tap, whole) {
				return fmt.Errorf("role %s cannot have a schedule, since role %s starts over after a failed run, and its lines would count twice: "+
					"put a dedupe between them, or read files", name, tap)
			}
		}
	}
	return nil
}

// CheckScheduled refuses a role at the start of its node that would fail a run of the schedule, perhaps at night.
func (p *Plan) CheckScheduled(name string) error {
	if p.file.Pipeline.Schedule.Reads() && !p.way.DataDir && p.Kind(p.Keeper(name)).HasState() {
		return fmt.Errorf("role %s keeps its input from run to run of the schedule, so its node needs --data-dir", name)
	}
	return p.CheckSchedule()
}
