package model

import (
	"cmp"

	"weir/internal/connector"
	"weir/internal/connector/kinds"
)

// Risk says what the traits of a role with so many nodes allow when one of them dies: a loss if the finding Loses, or else duplicates.
// It returns false if they allow neither.
func (p *Pipeline) Risk(name string, nodes int) (Finding, bool) {
	role, unstarted := p.File.Roles[name], &Run{p: p}
	sink := kinds.OfSink(role.Sink)
	switch {
	case role.Tap != nil && recoveryOf(role.Tap) == retries:
		for other := range p.File.Pipeline.Index().Downstream(nil, name) {
			if s := p.File.Roles[other].Sink; s != nil && !kinds.OfSink(s).Upserts {
				return unstarted.tapRepeats(name).Finding, true
			}
		}
	case role.Tap != nil:
		if c := unstarted.tapForgets(name); c != nil {
			return c.Finding, true
		}
	case role.Sink == nil, sink.Upserts, sink.Repeats == connector.RepeatsNever:
	case sink.Repeats != connector.RepeatsOnOtherNode || nodes > 1:
		return unstarted.sinkRepeats(name).Finding, true
	}
	return Finding{}, false
}

// WritesLocally reports whether a role is a sink that needs room on its node's disk.
func (p *Pipeline) WritesLocally(name string) bool {
	t := kinds.OfSink(p.File.Roles[name].Sink)
	return cmp.Or(t.File, t.Directory, t.Database) != ""
}
