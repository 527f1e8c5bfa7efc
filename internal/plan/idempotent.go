package plan

// A role with `idempotent: false` must not repeat a call that has succeeded. Records are retried as a whole, so each of
// its records must be one line. The nearest role upstream that can split its output therefore does: a tap, a whole-input
// role, a step, or a program in mode each. The rest of the promise is kept by the worker (Config.NonIdempotent) and by
// the output journal.

import (
	"fmt"

	"weir/topology"
)

// findLineSplitters fills in graphFacts.splitsLinesFor.
func (p *Plan) findLineSplitters() {
	p.splitsLinesFor = make(map[string]string)
	visited := make(map[string]bool)
	for _, target := range p.names {
		if !p.role(target).NonIdempotent() {
			continue
		}
		for queue := []string{target}; len(queue) > 0; queue = queue[1:] {
			for _, e := range p.index.In(queue[0]) {
				if !IsResultEdge(e) || visited[e.From] {
					continue
				}
				visited[e.From] = true
				if from := p.role(e.From); p.isRecordSource(e.From) || from.isFramingStep() || from.printsFreeText() {
					p.splitsLinesFor[e.From] = target
				} else {
					queue = append(queue, e.From)
				}
			}
		}
	}
}

// splitsOutput reports whether the role is a program that must make a record of each line that it prints.
func (p *Plan) splitsOutput(name string) bool {
	return p.splitsLinesFor[name] != "" && p.role(name).printsFreeText()
}

// warnsOfReruns reports whether the role has left open whether its calls may be repeated.
func (r *roleInfo) warnsOfReruns() bool { return r.Idempotent == nil }

// printsFreeText reports whether the role is a program that may print any number of lines for a record, as one output.
func (r *roleInfo) printsFreeText() bool {
	mergesResponses := r.Document != nil && r.Document.Merge
	return r.runsProgram() && r.Mode == topology.KindEach && !r.OutputFiles && !mergesResponses
}

// lintIdempotent returns an error message if a role would break the promise of `idempotent: false`, its own or that of a
// role downstream.
func (p *Plan) lintIdempotent(name string) []string {
	r, conflict := p.role(name), ""
	switch target := p.splitsLinesFor[name]; {
	case target != "" && r.Records == Blocks:
		return []string{fmt.Sprintf("emits blocks, but role %s has idempotent: false, and needs single lines: set records: line", target)}
	case !r.NonIdempotent():
		return nil
	case r.Speculate:
		conflict = "speculate repeats slow calls: remove speculate"
	case r.Batch != nil:
		conflict = "the good lines of a failed batch are sent again: remove batch"
	case r.Mode == topology.KindWhole:
		conflict = "mode: whole reruns all lines after a failure: use another mode"
	default:
		return nil
	}
	return []string{"has idempotent: false, but " + conflict}
}
