package plan

// Field pruning is projection pushdown: the roles at the start of a pipeline omit the fields that no later step reads.
// This file finds where that is safe, and package fieldprune implements it.

import (
	"slices"

	"weir/internal/connector"
	"weir/internal/step"
	"weir/topology"
)

// A PruningChain is a linear sequence of roles from a tap to a step that reads a known set of fields. No other role
// receives its lines. The zero value means that there is no chain.
type PruningChain struct {
	pruningRole string   // the role that omits all fields but Fields; the first in the chain that writes JSON
	Fields      []string // the fields that the later roles read
	Last        string   // the step that ends the chain
	// Merges is set if a step may merge JSON objects that it finds in Fields, as the jq filter `.a + .b` does. weir
	// orders the members of a merged object by where their names occur in the entire line, so pruning could change
	// the result.
	Merges bool
}

// mayPrune reports whether a chain may start at r, which must be a bounded tap of files. The run mode must allow
// pruning, and the run must have no data directory. With one, only the rules in stored_columns.go apply.
func (p *Plan) mayPrune(r *roleInfo) bool {
	return p.runMode.Prune && !p.runMode.DataDir && r.readsFiles() && !r.tapTraits.Endless
}

// textPruningChain returns the chain that starts at a role, for text input.
func (p *Plan) textPruningChain(name string) (c PruningChain) {
	if p.runMode.Columns != nil {
		return p.storedChain(name, true)
	}
	from := p.role(name)
	if !p.mayPrune(from) || p.marksCells(name) { // A dead letter's whole row would lack the marks.
		return PruningChain{}
	}
	if from.Tap.CSV {
		c.pruningRole = name
	}
	// The fields of parsed text are never objects, but those of input that is already JSON may be. If a step merges such
	// objects, there is no chain, for the reason given at PruningChain.Merges.
	fieldsMayBeObjects := false
	for name = p.nextChainStep(name); name != ""; name = p.nextChainStep(name) {
		if p.role(name).stepTraits.MakesJSON && c.pruningRole == "" {
			c.pruningRole = name
			continue
		}
		// Known means that the step depends only on the listed fields. Passes means that it outputs its input line
		// unchanged or not at all, as a filter with select does. If no earlier role writes JSON, such a filter can
		// prune the lines that it outputs.
		reads := step.FieldsRead(p.role(name).Step)
		if c.pruningRole == "" && reads.Known && reads.Passes {
			c.pruningRole, fieldsMayBeObjects = name, true
			continue
		}
		if c.pruningRole == "" || !reads.Known || fieldsMayBeObjects && reads.Merges {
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

// parquetPruningChain returns the chain that applies to those files of a tap that turn out to be Parquet. There is no
// chain if the user could notice the pruning:
//
//   - With the "origin" setting, the tap reports the byte offsets of its lines, which pruning would change.
//   - An error message identifies a line by its number or, if that is unknown, by quoting the line, which would show
//     that fields are missing. Line numbers are unknown if several nodes divide the input (Shared), or if blocks of a
//     fixed size (Block) may span files.
func (p *Plan) parquetPruningChain(name string) PruningChain {
	if p.runMode.Columns != nil {
		return p.storedChain(name, false)
	}
	from := p.role(name)
	if !p.mayPrune(from) || from.Origin || from.Shared || from.Block > 0 {
		return PruningChain{}
	}
	return p.columnChain(name)
}

// sufficientColumns returns the only columns that later steps read from a tap of CSV or Parquet, if the user must list
// them because the tap cannot prune. Otherwise it returns nil.
func (p *Plan) sufficientColumns(name string) []string {
	r := p.role(name)
	if !r.readsFiles() || r.Tap.Columns != nil || p.mayPrune(r) || p.neededColumns() != nil {
		return nil
	}
	if !r.Tap.CSV && !connector.IsParquet(r.Tap.File) && !slices.ContainsFunc(r.Tap.Glob, connector.IsParquet) {
		return nil
	}
	return slices.Compact(slices.Sorted(slices.Values(p.columnChain(name).Fields)))
}

// columnChain returns the chain that starts at a tap whose rows are JSON objects.
func (p *Plan) columnChain(name string) PruningChain {
	c := PruningChain{pruningRole: name}
	for name = p.nextChainStep(name); name != ""; name = p.nextChainStep(name) {
		reads := step.FieldsRead(p.role(name).Step)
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

// nextChainStep returns the step that continues a chain after a role, or "" if there is none. The role must send blocks
// rather than single lines or files. The step must receive all those blocks unchanged, have no other input, and have no
// edge from a named port, such as the one for failed lines.
func (p *Plan) nextChainStep(name string) string {
	out := p.index.Out(name)
	if len(out) != 1 || p.role(name).Records == Lines || p.role(name).Records == Files || p.EmitsSlices(name) { // Records is the role's framing
		return ""
	}
	e := out[0]
	to := p.role(e.To)
	_, keyed := p.index.Key(e)
	plainEdge := !keyed && p.index.LossyOf(e) == "" && len(p.index.In(e.To)) == 1       // neither routes by key nor drops records
	plainStep := to.Step != nil && to.kind != KindOperator && !to.Order && to.Rate == 0 // stateless, unordered and without a rate limit
	if !plainEdge || !plainStep || slices.ContainsFunc(p.index.Out(e.To), func(e topology.Edge) bool { return e.Port != "" }) {
		return ""
	}
	return e.To
}

// stepPruning returns what a step does for the chain that contains it: whether it omits the fields (Prunes), and
// whether it is the last step (Ends).
func (p *Plan) stepPruning(name string) step.Pruning {
	if !p.runMode.Prune {
		return step.Pruning{}
	}
	first := name
	for len(p.index.In(first)) == 1 {
		first = p.index.In(first)[0].From
	}
	c := p.textPruningChain(first)
	endsChain := c.Last == name || p.parquetPruningChain(first).Last == name
	return step.Pruning{Prunes: c.pruningRole == name, Fields: c.Fields, Ends: endsChain}
}
