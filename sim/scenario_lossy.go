package sim

import (
	"errors"
	"strings"

	"weir/topology"
)

// This file implements the scenario statement "lossy", which makes edges drop records instead of applying
// backpressure. All functions are pure.

// parseLossy parses the arguments of "lossy newest EDGES" or "lossy oldest EDGES".
func (p *scenarioParser) parseLossy(words []string, shape Shape) error {
	// shape holds overrides for the scenario. It has roles if a user's pipeline file replaces the scenario's graph.
	if len(shape.Roles) > 0 {
		return nil // the pipeline file determines the lossy edges
	}
	if len(words) < 2 {
		return errors.New("want: lossy newest source -> sink, or lossy oldest source -> sink")
	}
	named, err := topology.Parse(strings.Join(words[1:], " "))
	for _, e := range named.Edges {
		p.s.Lossy = append(p.s.Lossy, topology.EdgeLossy{Edge: e, Drops: topology.Lossy(words[0])}) // Drops is "newest" or "oldest"
	}
	return err
}

// checkLossyEdges returns an error if a real cluster would reject the scenario's lossy edges.
func (s *Scenario) checkLossyEdges() error {
	if len(s.Lossy) == 0 {
		return nil
	}
	return s.validationWorkload().Pipeline().Validate()
}
