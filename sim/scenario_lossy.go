package sim

import (
	"errors"
	"strings"

	"weir/topology"
)

// This file implements the scenario statement "lossy", which makes edges drop records instead of applying
// backpressure. All functions are pure.

// parseLossy parses the arguments of "lossy newest EDGES" or "lossy oldest EDGES", where the keyword says which records
// are dropped. It adds the edges to p.s, the scenario that is being parsed.
func (p *scenarioParser) parseLossy(words []string, overrides Shape) error {
	// overrides has roles if a user's pipeline file replaces the scenario's graph.
	if len(overrides.Roles) > 0 {
		return nil // the pipeline file determines the lossy edges
	}
	if len(words) < 2 {
		return errors.New("expected: lossy newest source -> sink, or lossy oldest source -> sink")
	}
	graph, err := topology.Parse(strings.Join(words[1:], " "))
	for _, e := range graph.Edges {
		p.s.Lossy = append(p.s.Lossy, topology.EdgeLossy{Edge: e, DropPolicy: topology.Lossy(words[0])})
	}
	return err
}

// checkLossyEdges returns an error if a real cluster would reject the scenario's lossy edges.
func (s *Scenario) checkLossyEdges() error {
	if len(s.Lossy) == 0 {
		return nil
	}
	// Build the pipeline that the scenario would run, and validate it as a cluster does.
	return s.validationWorkload().Pipeline().Validate()
}
