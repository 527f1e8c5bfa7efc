package plan

// Where unread fields can be left out. Package prune says how that is done.

import (
	"slices"

	"weir/internal/step"
	"weir/topology"
)

// PruningChain leads from a tap to a step that reads known fields, and no other role gets its lines. The zero value is no chain.
type PruningChain struct {
	pruner string   // the first role that writes JSON
	Fields []string // what the roles after that read
	Last   string
	Merges bool // see fieldprune.Columns
}

// mayPrune reports whether a role is a tap of files in a run that keeps neither dead letters, which need whole lines, nor positions.
func (p *Plan) mayPrune(r *role) bool {
	return p.way.Prune && !p.way.DataDir && r.readsFiles() && !r.tap.Endless
}

// prunedChain returns the chain that begins at a role.
func (p *Plan) prunedChain(name string) (c PruningChain) {
	from := p.of(name)
	if !p.mayPrune(from) {
		return PruningChain{}
	}
	if from.Tap.CSV {
		c.pruner = name
	}
	nested := false // The fields may be objects.
	for name = p.soleStepAfter(name); name != ""; name = p.soleStepAfter(name) {
		if p.of(name).step.MakesJSON && c.pruner == "" {
			c.pruner = name
			continue
		}
		reads := step.FieldsRead(p.of(name).Step)
		if c.pruner == "" && reads.Known && reads.Passes {
			c.pruner, nested = name, true
			continue
		}
		if c.pruner == "" || !reads.Known || nested && reads.Merges {
			break
		}
		c.Fields = slices.Compact(slices.Sorted(slices.Values(append(c.Fields, reads.Fields...))))
		if !reads.Passes {
			c.Last = name
			return c
		}
	}
	return PruningChain{}
}

// columnChain returns the chain of a tap for those of its files that turn out to be Parquet. There is none where pruned rows would
// show: in the offsets of origin, or in errors, which quote the unnumbered lines of shared ranges and of blocks that span files.
func (p *Plan) columnChain(name string) PruningChain {
	from := p.of(name)
	if !p.mayPrune(from) || from.Origin || from.Shared || from.Block > 0 {
		return PruningChain{}
	}
	c := PruningChain{pruner: name}
	for name = p.soleStepAfter(name); name != ""; name = p.soleStepAfter(name) {
		reads := step.FieldsRead(p.of(name).Step)
		if !reads.Known {
			break
		}
		c.Merges = c.Merges || reads.Merges
		c.Fields = append(c.Fields, reads.Fields...)
		if !reads.Passes {
			c.Last = name
			return c
		}
	}
	return PruningChain{}
}

// soleStepAfter returns the step that gets all blocks of a role as they are, gets no others, and has no edge for failed lines; else "".
func (p *Plan) soleStepAfter(name string) string {
	out := p.index.Out(name)
	if len(out) != 1 || p.of(name).Records == Lines || p.of(name).Records == Files {
		return ""
	}
	e := out[0]
	to := p.of(e.To)
	_, keyed := p.index.Key(e)
	plainEdge := !keyed && p.index.LossyOf(e) == "" && len(p.index.In(e.To)) == 1
	plainStep := to.Step != nil && to.kind != KindOperator && !to.Order && to.Rate == 0
	if !plainEdge || !plainStep || slices.ContainsFunc(p.index.Out(e.To), func(e topology.Edge) bool { return e.Port != "" }) {
		return ""
	}
	return e.To
}

// pruning returns the part that a step has in a chain.
func (p *Plan) pruning(name string) step.Pruning {
	if !p.way.Prune {
		return step.Pruning{}
	}
	first := name
	for len(p.index.In(first)) == 1 {
		first = p.index.In(first)[0].From
	}
	c := p.prunedChain(first)
	ends := c.Last == name || p.columnChain(first).Last == name
	return step.Pruning{Prunes: c.pruner == name, Fields: c.Fields, Ends: ends}
}
