package node

// This file is pure: it finds where unread fields can be left out. Package prune says how that is done.

import (
	"slices"

	"weir/internal/connector/kinds"
	"weir/internal/step"
	"weir/node/spec"
	"weir/topology"
)

// A prunedChain leads from a tap to a step that reads known fields, and no other role gets its lines. The zero value is no chain.
type prunedChain struct {
	pruner string   // the first role that writes JSON
	fields []string // what the roles after that read
	last   string
	merges bool // see prune.Columns
}

// mayPrune reports whether a role is a tap of files in a run that keeps neither dead letters, which need whole lines, nor positions.
func mayPrune(r spec.Role, opt AssembleOptions) bool {
	t := kinds.OfTap(r.Tap)
	readsFiles := t.File != "" || len(t.Globs)+len(t.Objects) > 0
	return opt.Prune && opt.DataDir == "" && readsFiles && !t.Endless
}

// prunedChainFrom returns the chain that begins at a role.
func prunedChainFrom(f *spec.File, name string, opt AssembleOptions) (c prunedChain) {
	from := f.Roles[name]
	if !mayPrune(from, opt) {
		return prunedChain{}
	}
	if from.Tap.CSV {
		c.pruner = name
	}
	nested := false // The fields may be objects.
	x := f.Pipeline.Index()
	for name = soleStepAfter(f, x, name); name != ""; name = soleStepAfter(f, x, name) {
		s := f.Roles[name].Step
		if p := s.Parse; p != nil && p.From == "" && c.pruner == "" {
			c.pruner = name
			continue
		}
		reads := step.Reads(s)
		if c.pruner == "" && reads.Known && reads.Passes {
			c.pruner, nested = name, true
			continue
		}
		if c.pruner == "" || !reads.Known || nested && reads.Merges {
			break
		}
		c.fields = slices.Compact(slices.Sorted(slices.Values(append(c.fields, reads.Fields...))))
		if !reads.Passes {
			c.last = name
			return c
		}
	}
	return prunedChain{}
}

// columnChainFrom returns the chain of a tap for those of its files that turn out to be Parquet. There is none where pruned rows would
// show: in the offsets of origin, or in errors, which quote the unnumbered lines of shared ranges and of blocks that span files.
func columnChainFrom(f *spec.File, name string, opt AssembleOptions) prunedChain {
	from := f.Roles[name]
	if !mayPrune(from, opt) || from.Origin || from.Shared || from.Block > 0 {
		return prunedChain{}
	}
	c := prunedChain{pruner: name}
	x := f.Pipeline.Index()
	for name = soleStepAfter(f, x, name); name != ""; name = soleStepAfter(f, x, name) {
		reads := step.Reads(f.Roles[name].Step)
		if !reads.Known {
			break
		}
		c.merges = c.merges || reads.Merges
		c.fields = append(c.fields, reads.Fields...)
		if !reads.Passes {
			c.last = name
			return c
		}
	}
	return prunedChain{}
}

// soleStepAfter returns the step that gets all blocks of a role as they are, gets no others, and has no edge for failed lines; else "".
func soleStepAfter(f *spec.File, x *topology.Index, name string) string {
	out := x.Out(name)
	if len(out) != 1 || f.Roles[name].Records == "line" || f.Roles[name].Records == "file" {
		return ""
	}
	e := out[0]
	to := f.Roles[e.To]
	_, keyed := x.Key(e)
	plainEdge := !keyed && x.LossyOf(e) == "" && len(x.In(e.To)) == 1
	plainStep := to.Step != nil && !to.Stateful() && !to.Order && to.Rate == 0
	if !plainEdge || !plainStep || slices.ContainsFunc(x.Out(e.To), func(e topology.Edge) bool { return e.Port != "" }) {
		return ""
	}
	return e.To
}

// pruningOf returns the part that a step has in a chain.
func pruningOf(f *spec.File, name string, opt AssembleOptions) step.Pruning {
	if !opt.Prune {
		return step.Pruning{}
	}
	x := f.Pipeline.Index()
	first := name
	for len(x.In(first)) == 1 {
		first = x.In(first)[0].From
	}
	c := prunedChainFrom(f, first, opt)
	ends := c.last == name || columnChainFrom(f, first, opt).last == name
	return step.Pruning{Prunes: c.pruner == name, Fields: c.fields, Ends: ends}
}
