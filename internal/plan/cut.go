package plan

// Whether a role emits lines or blocks by default.

import (
	"cmp"
	"fmt"
	"slices"

	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/pipefile"
	"weir/topology"
)

// What a record may be. These are the values of the key records.
const (
	Lines  = "line"
	Blocks = "block"
	Files  = "file"
)

// A cut is how a role divides its output into records.
type cut struct {
	records string
	either  bool // The other of Lines and Blocks would do too.
	why     string
}

// setRecords fills in how each role cuts. Steps come last, since they look at their taps.
func (p *Plan) setRecords() {
	for _, cuts := range []func(*role) bool{func(r *role) bool { return r.Kind().Reads() }, (*role).cutsOutput} {
		for name, r := range p.roles {
			if cuts(r) && r.Records == "" {
				c := p.defaultCut(name)
				r.Records, r.AnyRecords = c.records, c.either
			}
		}
	}
}

func (r *role) cutsOutput() bool { return pipefile.IsFramingStep(r.Role) }

// whyRecords says why a role cuts as it does; "": it does not cut.
func (p *Plan) whyRecords(name string) string {
	if written := p.file.AsWritten(name).Records; written != "" {
		return "it has records: " + written
	}
	if p.of(name).Records == "" {
		return ""
	}
	return p.defaultCut(name).why
}

// gets returns where the records of a role begin: at a cut, or at the port dead or err. A step with blocks only keeps the lines
// of each record together, so it changes nothing.
func (p *Plan) gets(name string) (all []string) {
	seen := make(map[string]bool)
	for open := []string{name}; len(open) > 0; open = open[1:] {
		for _, e := range p.index.In(open[0]) {
			switch from := p.of(e.From); {
			case !carriesResults(e):
				all = append(all, e.Port)
			case p.reads(e.From) || from.Records == Lines:
				all = append(all, from.Records)
			case !seen[e.From]:
				seen[e.From] = true
				open = append(open, e.From)
			}
		}
	}
	return configkey.SortedUnique(all)
}

// defaultCut is how a tap, a whole role or a step cuts by default. Releases up to 0.4.0 cut blocks for a rejoin, and a pipeline that has
// begun with these must be able to continue.
func (p *Plan) defaultCut(name string) cut {
	c := p.acceptedCut(name)
	if j, needed := p.cutsFor[name]; needed && c.either {
		return cut{Lines, true, j.String()}
	}
	return c
}

// acceptedCut is blocks, where each role that follows accepts them. A whole role with a program cuts blocks for any role.
func (p *Plan) acceptedCut(name string) cut {
	r := p.of(name)
	if r.cutsOutput() && p.feedsMerge[name] && p.blocksFrom(name) != "" {
		return cut{Blocks, false, "a merge downstream goes by the numbers of the lines in a block"}
	}
	if why := cmp.Or(p.gatheredLines(name), p.ownLines(name)); why != "" {
		return cut{Lines, false, why}
	}
	if r.program() {
		return cut{Blocks, true, "its program prints one result, not single records"}
	}
	c := cut{Blocks, true, "no role that it feeds needs single lines"}
	posted := false
	for _, e := range p.index.Out(name) {
		if e.Port == topology.PortDead {
			continue
		}
		posted = posted || p.of(e.To).posts()
		if why := p.refusesBlocks(e); why != "" && c.records == Blocks {
			c = cut{Lines, r.Step == nil, why}
		}
	}
	c.either = c.either && !(posted && c.records == Lines)
	return c
}

// gatheredLines says why roles downstream that gather need a record for each line of a role; "": they do not.
func (p *Plan) gatheredLines(name string) string {
	if p.feedsMerge[name] {
		return "a merge downstream, or a role with a document, needs a record for each line"
	}
	if e := p.cutBeforeGather[name]; e != nil {
		return fmt.Sprintf("the key of %s would take a block apart before a merge or an order", e)
	}
	if to := p.forkedWindow(name); to != "" {
		return "its lines reach the window of role " + to + " by several ways"
	}
	return ""
}

// ownLines says why the records of a role must be lines, by the kind of its tap; "": they need not.
func (p *Plan) ownLines(name string) string {
	r := p.of(name)
	keyed := func(tap string) bool { return p.cutBeforeGather[tap] != nil }
	switch t := r.tap; {
	case r.cutsOutput() && p.sourceAbove(name, "keyed", keyed) != "":
		return "a key divides the lines of its tap before a merge or an order"
	case t.Follows && !t.Journals && (r.Shared || !p.feedsOnlySteps(name)):
		return "the blocks of a growing file would end elsewhere when it is read again"
	case t.Messages:
		return "each request or entry is a record"
	case t.Headers && p.showsHeaders(name), p.mixesMessages(name) != "":
		return "a role downstream may use the key or the headers of each message"
	case r.Tap != nil && r.Origin:
		return "it has origin, which gives each line its own headers"
	}
	return ""
}

// feedsOnlySteps reports whether built-in steps take all records of a role. Only then are a followed file's blocks worth their journal.
func (p *Plan) feedsOnlySteps(role string) bool {
	return !slices.ContainsFunc(p.index.Out(role), func(e topology.Edge) bool { return p.of(e.To).Step == nil })
}

// showsHeaders reports whether anything downstream of a role may use the keys or headers of its records.
func (p *Plan) showsHeaders(role string) bool {
	roles := p.index.Downstream(nil, role)
	for name := range roles {
		r := p.of(name)
		if r.sink.Stores != connector.StoresText && (r.Step == nil || r.step.Func != "") {
			return true
		}
	}
	return slices.ContainsFunc(p.file.Pipeline.Keys, func(k topology.EdgeKey) bool { return roles[k.To] && k.Key.Kind == topology.KeyHeader })
}

// refusesBlocks says why the records of an edge must not be blocks of lines; "": they may be.
func (p *Plan) refusesBlocks(e topology.Edge) string {
	switch to := p.of(e.To); {
	case to.Rate > 0:
		return "role " + e.To + " has a rate"
	case to.Remember != nil:
		return "role " + e.To + " has remember"
	case to.program() && (to.Mode == topology.KindEach || to.Mode == topology.KindWhole):
		return ""
	case to.program():
		return fmt.Sprintf("role %s has mode: %s", e.To, to.Mode)
	case p.index.LossyOf(e) != "":
		return fmt.Sprintf("the lossy edge %s would drop whole blocks", e)
	case to.Step != nil:
		return ""
	case to.sink.Stores == connector.StoresRecords:
		return "role " + e.To + " would take a whole block for one item"
	case p.of(e.From).tap.Trickles:
		return "its lines come one by one, and role " + e.To + " should not wait for a block to fill"
	}
	return ""
}

// posts reports whether the role makes an HTTP request of each record, also of a block.
func (r *role) posts() bool { return r.HTTP != nil || r.sink.Posts }

// EmitsLineNumbers reports whether the records of a tap or a step are to say where in the input they begin. A built-in step that follows names
// a line that fails by that, and so does a table without an order that gets the blocks of a tap. They do not if a step could be misled: by a
// key that takes blocks apart, or by a program that hands the header on.
func (p *Plan) EmitsLineNumbers(role string) (numbers bool) {
	for _, e := range p.index.Out(role) {
		key, _ := p.index.Key(e)
		switch to := p.of(e.To); {
		case to.Kind().Ends() && to.kind != KindOperator:
			from := p.of(role)
			rows := to.sink.Stores == connector.StoresRows || to.sink.ReadsJSON
			numbers = numbers || rows && !to.Order && from.Tap != nil && from.Records == Blocks
		case to.Step != nil && key.OfLines() && p.of(role).Records == Blocks:
			return false
		case to.Step != nil:
			numbers = true
		default:
			for name := range p.index.Downstream(p.reads, e.To) {
				if p.of(name).Step != nil {
					return false
				}
			}
		}
	}
	return numbers
}
