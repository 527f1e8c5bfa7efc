package sim

import (
	"errors"
	"strings"

	"weir/topology"
)

// This file is pure.

// lossy reads "newest EDGES" or "oldest EDGES".
func (p *parser) lossy(words []string, shape Shape) error {
	if len(shape.Roles) > 0 {
		return nil // the pipeline file says it
	}
	if len(words) < 2 {
		return errors.New("want: lossy newest source -> sink, or lossy oldest source -> sink")
	}
	named, err := topology.Parse(strings.Join(words[1:], " "))
	for _, e := range named.Edges {
		p.s.Lossy = append(p.s.Lossy, topology.EdgeLossy{Edge: e, Drops: topology.Lossy(words[0])})
	}
	return err
}

// checkLossy returns an error if the cluster would refuse the lossy edges.
func (s *Scenario) checkLossy() error {
	if len(s.Lossy) == 0 {
		return nil
	}
	return s.workload().Pipeline().Validate()
}
