package plan

import "weir/internal/breaker"

// OutagePolicy returns what a program, an endpoint or an HTTP sink does while all its calls fail.
func (p *Plan) OutagePolicy() breaker.Policy {
	// Memory is set if all nodes are in this process, as under weir mapreduce.
	switch isRun := p.runMode.Place != LongRunning || p.runMode.Memory != 0; {
	case isRun && p.runMode.Trial: // A dry run should show its failures without delay.
		return breaker.Ignore
	case isRun && !p.Endless():
		return breaker.StopWhenStalled
	}
	return breaker.Wait
}
