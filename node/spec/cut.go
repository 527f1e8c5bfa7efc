package spec

// Whether a role emits lines or blocks by default. Pure.

import (
	"slices"

	"weir/internal/connector"
	"weir/topology"
)

// setRecords fills in how each role cuts. Steps come last, since they look at their taps.
func (f *flow) setRecords() {
	for _, cuts := range []func(Role) bool{func(r Role) bool { return r.Kind().Reads() }, Role.cutsOutput} {
		for name, r := range f.Roles {
			if cuts(r) && r.Records == "" {
				r.Records, r.AnyRecords = f.records(name)
				f.Roles[name] = r
			}
		}
	}
}

// cutsOutput reports whether the role is a step that can emit its output as blocks, or as a record for each line.
func (r Role) cutsOutput() bool { return r.Step != nil && r.Step.Aggregate == nil && !r.Stateful() }

// records is how a tap, a whole role or a step cuts by default: in blocks, where each role that follows does with a block what it
// would do with its lines. A whole role with a program cuts blocks for any role. either says that the other cut would do too.
func (f *flow) records(role string) (records string, either bool) {
	r := f.Roles[role]
	keyed := func(tap string) bool { return f.cutBeforeGather[tap] != nil }
	switch t := r.tap(); {
	case r.cutsOutput() && f.feedsMerge[role] && f.blocksFrom(role) != "":
		return "block", false // the merge goes by the numbers of the lines
	case f.needsLines(role), r.cutsOutput() && f.begin(role, "keyed", keyed) != "",
		t.Follows && !t.Journals && (r.Shared || !f.feedsOnlySteps(role)),
		t.Messages, t.Headers && f.showsHeaders(role), f.mixesMessages(role) != "", r.Tap != nil && r.Origin:
		return "line", false
	case r.program():
		return "block", true
	}
	edges := slices.DeleteFunc(slices.Clone(f.index.Out(role)), func(e topology.Edge) bool { return e.Port == topology.PortDead })
	if slices.ContainsFunc(edges, func(e topology.Edge) bool { return !f.carriesBlocks(e) }) {
		return "line", r.Step == nil && !slices.ContainsFunc(edges, func(e topology.Edge) bool { return f.Roles[e.To].posts() })
	}
	return "block", true
}

// feedsOnlySteps reports whether built-in steps take all records of a role. Only then are a followed file's blocks worth their journal.
func (f *flow) feedsOnlySteps(role string) bool {
	return !slices.ContainsFunc(f.index.Out(role), func(e topology.Edge) bool { return f.Roles[e.To].Step == nil })
}

// showsHeaders reports whether anything downstream of a role may use the keys or headers of its records.
func (f *flow) showsHeaders(role string) bool {
	roles := f.index.Downstream(nil, role)
	for name := range roles {
		r := f.Roles[name]
		if r.sink().Stores != connector.StoresText && (r.Step == nil || r.step().UserCode) {
			return true
		}
	}
	return slices.ContainsFunc(f.Pipeline.Keys, func(k topology.EdgeKey) bool { return roles[k.To] && k.Key.Kind == topology.KeyHeader })
}

// carriesBlocks reports whether the records of an edge may be blocks of lines.
func (f *flow) carriesBlocks(e topology.Edge) bool {
	switch to := f.Roles[e.To]; {
	case to.Rate > 0:
		return false
	case to.program():
		return to.Mode == topology.KindEach || to.Mode == topology.KindWhole
	case f.index.LossyOf(e) != "": // it would drop whole blocks
		return false
	default:
		return to.Step != nil || to.sink().Stores != connector.StoresRecords && !f.Roles[e.From].tap().Trickles
	}
}

// posts reports whether the role makes an HTTP request of each record, also of a block.
func (r Role) posts() bool { return r.HTTP != nil || r.sink().Posts }

// Numbers reports whether the records of a tap or a step are to say where in the input they begin. A built-in step that follows names
// a line that fails by that, and so does a table without an order that gets the blocks of a tap. They do not if a step could be misled: by a
// key that takes blocks apart, or by a program that hands the header on.
func (f *File) Numbers(role string) (numbers bool) {
	x := f.Pipeline.Index()
	for _, e := range x.Out(role) {
		key, _ := x.Key(e)
		switch to := f.Roles[e.To]; {
		case to.Kind().Ends() && !to.Stateful():
			from := f.Roles[role]
			rows := to.sink().Stores == connector.StoresRows || to.sink().ReadsJSON
			numbers = numbers || rows && !to.Order && from.Tap != nil && from.Records == "block"
		case to.Step != nil && key.OfLines() && f.Roles[role].Records == "block":
			return false
		case to.Step != nil:
			numbers = true
		default:
			for name := range x.Downstream(f.reads, e.To) {
				if f.Roles[name].Step != nil {
					return false
				}
			}
		}
	}
	return numbers
}
