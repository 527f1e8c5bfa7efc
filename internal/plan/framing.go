package plan

// Framing is how a role divides its output into records: one record per line, or blocks of many lines. Blocks are much
// faster, but some roles downstream need single lines. The key "records" of the pipeline file sets a role's framing, and
// the field Records holds it. Without that key, the code in this file picks blocks wherever they are safe. Each decision
// comes with a reason, which "weir lint --explain" prints.

import (
	"cmp"
	"fmt"
	"slices"

	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/pipefile"
	"weir/topology"
)

// The framings, which are the values of the key "records".
const (
	Lines  = "line"
	Blocks = "block"
	Files  = "file"
)

// A framing is the decision how one role divides its output into records.
type framing struct {
	records    string // Lines or Blocks
	isFlexible bool   // records is only a preference: a pipeline that started with the other framing may keep it.
	reason     string
}

// setDefaultFramings fills in the framing of each role for which the file sets none. It handles the roles where records
// originate first and the steps second, because the framing of a step depends on that of its taps.
func (p *Plan) setDefaultFramings() {
	// There are two passes. The first takes the sources: taps, and roles in "mode: whole".
	for _, isInPass := range []func(*roleInfo) bool{func(r *roleInfo) bool { return r.Kind().IsSource() }, (*roleInfo).isFramingStep} {
		for name, r := range p.roles {
			if isInPass(r) && r.Records == "" {
				chosen := p.defaultFraming(name)
				// AnyRecords is isFlexible under the name that the Raft log uses.
				r.Records, r.AnyRecords = chosen.records, chosen.isFlexible
			}
		}
	}
}

// isFramingStep reports whether the role is a step that can emit either blocks or one record per line.
func (r *roleInfo) isFramingStep() bool { return pipefile.IsFramingStep(r.Role) }

// framingReason explains the framing of a role. It returns "" for a role that has no framing of its own.
func (p *Plan) framingReason(name string) string {
	if declared := p.file.AsWritten(name).Records; declared != "" {
		return "it has records: " + declared
	}
	if p.role(name).Records == "" {
		return ""
	}
	if p.EmitsSlices(name) {
		return "its function gets slices of a table"
	}
	return p.defaultFraming(name).reason
}

// InputFramings returns the distinct framings of the records that a role receives. For an edge that carries dead letters
// or stderr lines, the result has the name of its port, "dead" or "err", in place of a framing.
//
// A step that emits blocks forms no new ones, but emits one record for each input record. Its output thus has the framing
// of its input, and the search continues upstream of it.
func (p *Plan) InputFramings(name string) (framings []string) {
	seen := make(map[string]bool)
	for queue := []string{name}; len(queue) > 0; queue = queue[1:] {
		for _, e := range p.index.In(queue[0]) {
			switch from := p.role(e.From); {
			case !IsResultEdge(e):
				framings = append(framings, e.Port)
			case from.OutputFiles:
				framings = append(framings, Files)
			case p.splitsOutput(e.From):
				framings = append(framings, Lines)
			case p.isRecordSource(e.From) || from.Records == Lines || from.Records == Tables || p.ConvertsSlices(e.From):
				framings = append(framings, from.Records)
			case !seen[e.From]:
				seen[e.From] = true
				queue = append(queue, e.From)
			}
		}
	}
	return configkey.SortedUnique(framings)
}

// defaultFraming returns the default framing of a tap, a whole-input role (mode: whole) or a step.
//
// linesNeededFor lists the roles upstream of a fork whose branches meet again before an ordered role. Such a role gets
// lines, but the choice stays flexible: releases up to 0.4.0 used blocks there, and a pipeline that started with blocks
// must be able to continue.
func (p *Plan) defaultFraming(name string) framing {
	preferred := p.preferredFraming(name)
	if cause, needed := p.linesNeededFor[name]; needed && preferred.isFlexible {
		return framing{Lines, true, cause.String()} // true: the choice is flexible
	}
	return preferred
}

// preferredFraming picks blocks if every role directly downstream accepts them, and lines otherwise. A whole-input role
// that runs a program emits blocks regardless of what those roles prefer. The boolean in each result is isFlexible.
func (p *Plan) preferredFraming(name string) framing {
	r := p.role(name)
	// A merge combines the blocks from its branches line by line, so a step in a branch must not split the blocks that it
	// receives. blockSourceOf returns the role from which it receives blocks, if there is one.
	if r.isFramingStep() && p.feedsMerge[name] && p.blockSourceOf(name) != "" {
		return framing{Blocks, false, "a merge downstream matches lines by their position in a block"}
	}
	if reason := cmp.Or(p.downstreamLinesReason(name), p.tapLinesReason(name)); reason != "" {
		return framing{Lines, false, reason}
	}
	if r.runsProgram() {
		return framing{Blocks, true, "its program prints one result, not single records"}
	}
	chosen := framing{Blocks, true, "no role that it feeds needs single lines"}
	feedsHTTP := false
	for _, e := range p.index.Out(name) {
		if e.Port == topology.PortDead {
			continue
		}
		feedsHTTP = feedsHTTP || p.role(e.To).postsEachRecord()
		if reason := p.edgeLinesReason(e); reason != "" && chosen.records == Blocks {
			chosen = framing{Lines, r.Step == nil, reason} // The choice of lines is binding only for a step.
		}
	}
	// An endpoint gets one request per record, so blocks in place of lines would change what it receives.
	chosen.isFlexible = chosen.isFlexible && !(feedsHTTP && chosen.records == Lines)
	return chosen
}

// downstreamLinesReason explains why a role downstream, such as a merge, an ordered role or a window, needs one record
// per line from a role. It returns "" if none does.
func (p *Plan) downstreamLinesReason(name string) string {
	if to := p.splitsLinesFor[name]; to != "" {
		return "role " + to + " has idempotent: false"
	}
	if p.feedsMerge[name] {
		return "a merge downstream, or a role with a document, needs a record for each line"
	}
	// An edge that routes each line by its key would split the blocks before they reach a merge or an ordered role.
	if e := p.blockSplittingEdge[name]; e != nil {
		return fmt.Sprintf("the key of %s would split a block before a merge or an order", e)
	}
	if to := p.windowWithSeveralPaths(name); to != "" {
		return "its lines reach the window of role " + to + " by several paths"
	}
	return ""
}

// tapLinesReason explains why the kind of a role's tap forces one record per line. It returns "" if it does not.
func (p *Plan) tapLinesReason(name string) string {
	r := p.role(name)
	isSplitByKey := func(tap string) bool { return p.blockSplittingEdge[tap] != nil }
	switch t := r.tapTraits; {
	// The step's records come from a source whose blocks a keyed edge splits. The search is cached under the name "keyed".
	case r.isFramingStep() && p.findUpstreamSource(name, "keyed", isSplitByKey) != "":
		return "a key divides the lines of its tap before a merge or an order"
	// After a crash, a tap that follows growing files can form the same blocks again only if it has journaled their
	// boundaries. Some taps always keep a journal (Journals). For the others, a journal is worthwhile only if they feed
	// nothing but steps, and is not used if several nodes divide the input (Shared).
	case t.Follows && !t.Journals && (r.Shared || !p.feedsOnlySteps(name)):
		return "the blocks of a growing file would end elsewhere when it is read again"
	case t.Messages: // The tap receives separate requests or entries.
		return "each request or entry is a record"
	// roleLosingMeta names a role where blocks would lose the message metadata that a later jq filter reads as $meta.
	case t.Headers && p.mayUseHeaders(name), p.roleLosingMeta(name) != "":
		return "a role downstream may use the key or the headers of each message"
	case r.Tap != nil && r.Origin:
		return "it has origin, which gives each line its own headers"
	}
	return ""
}

// feedsOnlySteps reports whether only built-in steps receive the records of a role. Blocks of a growing file need a
// journal of their boundaries, which pays off only in that case.
func (p *Plan) feedsOnlySteps(role string) bool {
	return !slices.ContainsFunc(p.index.Out(role), func(e topology.Edge) bool { return p.role(e.To).Step == nil })
}

// mayUseHeaders reports whether anything downstream of a role may use the keys or headers of its records.
func (p *Plan) mayUseHeaders(role string) bool {
	roles := p.index.Downstream(nil, role)
	// Sinks that store plain text ignore headers. So do built-in steps, unless they call a Go function of the user.
	readsHeaders := func(r *roleInfo) bool {
		return r.sinkTraits.Stores != connector.StoresText && (r.Step == nil || r.stepTraits.Func != "")
	}
	isKeyedByHeader := func(k topology.EdgeKey) bool { return roles[k.To] && k.Key.Kind == topology.KeyHeader }
	return p.anyRole(roles, readsHeaders) || slices.ContainsFunc(p.file.Pipeline.Keys, isKeyedByHeader)
}

// edgeLinesReason explains why an edge must not carry blocks. It returns "" if blocks are acceptable.
func (p *Plan) edgeLinesReason(e topology.Edge) string {
	switch to := p.role(e.To); {
	case to.Rate > 0:
		return "role " + e.To + " has a rate"
	case to.Remember != nil:
		return "role " + e.To + " has remember"
	case to.OutputFiles:
		return "role " + e.To + " has output: files"
	case to.runsProgram() && (to.Mode == topology.KindEach || to.Mode == topology.KindWhole):
		return ""
	case to.runsProgram():
		return fmt.Sprintf("role %s has mode: %s", e.To, to.Mode)
	case p.index.LossyOf(e) != "": // The edge drops records instead of applying backpressure.
		return fmt.Sprintf("the lossy edge %s would drop whole blocks", e)
	case to.Step != nil:
		return ""
	case to.sinkTraits.Stores == connector.StoresRecords:
		return "role " + e.To + " would treat a whole block as one item"
	case p.role(e.From).tapTraits.Trickles: // The tap's lines arrive one at a time.
		return "its lines come one by one, and role " + e.To + " should not wait for a block to fill"
	}
	return ""
}

// postsEachRecord reports whether the role sends one HTTP request per record, even if the record is a block.
func (r *roleInfo) postsEachRecord() bool { return r.HTTP != nil || r.sinkTraits.Posts }

// EmitsLineNumbers reports whether the records of a tap or a step carry a header with the number of their first line in
// the input. A role directly downstream uses it to say which line has failed. That role may be a built-in step, or an
// unordered sink that parses the lines of a tap's blocks, as a table sink does.
//
// The header is omitted if a step could get a wrong number. That happens if a keyed edge splits the blocks, or if a
// program copies the header to its own output, which has different lines.
func (p *Plan) EmitsLineNumbers(role string) (needed bool) {
	for _, e := range p.index.Out(role) {
		key, _ := p.index.Key(e)
		switch to := p.role(e.To); {
		case to.Kind().IsDestination() && to.kind != KindOperator: // a sink, or a whole-input role that is no stateful step
			from := p.role(role)
			parsesRows := to.sinkTraits.Stores == connector.StoresRows || to.sinkTraits.ReadsJSON
			needed = needed || parsesRows && !to.Order && from.Tap != nil && from.Records == Blocks
		case to.Step != nil && key.OfLines() && p.role(role).Records == Blocks: // The edge routes each line by its key.
			return false
		case to.Step != nil:
			needed = true
		default: // Any other role, such as a program, would pass the header on, so no step may follow it.
			if p.anyRole(p.index.Downstream(p.isRecordSource, e.To), func(r *roleInfo) bool { return r.Step != nil }) {
				return false
			}
		}
	}
	return needed
}
