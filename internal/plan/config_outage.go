package plan

import (
	"slices"

	"weir/internal/failure/breaker"
)

// OutagePolicy returns what a program, an endpoint or an HTTP sink does while all its calls fail.
func (p *Plan) OutagePolicy() breaker.Policy {
	// Memory is set if all nodes are in this process, as under weir mapreduce. The plan of a shipped role has no run mode
	// and no taps, but its pipeline has an Owner if a command waits for it.
	isEndless := p.Endless() || slices.ContainsFunc(p.names, func(name string) bool { return p.role(name).Endless })
	switch isRun := p.runMode.Place != LongRunning || p.runMode.Memory != 0 || p.file.Pipeline.Owner != ""; {
	case isRun && p.runMode.Trial: // A dry run should show its failures without delay.
		return breaker.Ignore
	case isRun && !isEndless:
		return breaker.StopWhenStalled
	}
	return breaker.Wait
}
