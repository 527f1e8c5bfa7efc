package rerun

// A slow role that halts leaves records in flight, of which the sink has some. A step that the user then inserts before
// the sink gives them other IDs. The run can still continue:
//
//  1. Compare marks the step as Inserted in the stored fingerprint.
//  2. The step labels each output with the ID of its input (brokermsg.HeaderInputID).
//  3. The sink drops an output if it stored that input before the edit.
//
// The step must receive exactly the records that the sink would have received, and be the sink's only sender. Otherwise
// the sink could drop an output because its input has arrived over another edge.

import (
	"fmt"
	"slices"

	"weir/internal/plan"
	"weir/internal/step"
	"weir/topology"
)

// InsertableSteps returns the steps that an edit may add while records are in flight.
func InsertableSteps(p *plan.Plan) []string {
	index := p.File().Pipeline.Index()
	return slices.DeleteFunc(p.Roles(), func(name string) bool { return !isInsertable(p, index, name) })
}

// isInsertable reports whether a role is a step whose sink can deduplicate by the IDs of the step's inputs, and whose
// presence does not affect the records upstream.
func isInsertable(p *plan.Plan, index *topology.Index, name string) bool {
	r, out := p.File().Roles[name], index.Out(name)
	// Only local nodes can read the fingerprint in the run's data directory.
	if isLocal := p.RunMode().Place == plan.SingleNode || p.RunMode().Place == plan.LocalProcesses; !isLocal || p.Kind(name) != plan.KindStep || len(out) != 1 {
		return false
	}
	// A sink that parses lines may store a part of a record, and does not add the ID of such a record to its dedup set.
	next := p.Traits(out[0].To)
	if next.Sink.File == "" || next.Sink.HoldsAcks || !next.WritesVerbatim || len(index.In(out[0].To)) != 1 {
		return false
	}
	// A tap adds headers for a step that uses the file name or $meta, and the key of the output journal covers headers.
	if uses := step.SourceUsage(r.Step); uses.Filename || uses.Meta {
		return false
	}
	for other, r := range p.File().Roles {
		// The headers of a message, a job or a file may leave no space for the label.
		if t := p.Traits(other).Tap; t.Headers || t.Messages || t.Jobs != nil || r.Records == plan.Files || r.OutputFiles {
			return false
		}
	}
	isRecordSource := func(role string) bool { return p.File().Roles[role].Kind().IsSource() }
	makesCalls := false // Without a program or an endpoint in between, a tap adapts its records to the steps downstream.
	for upstream := range index.Upstream(isRecordSource, name) {
		results := slices.DeleteFunc(slices.Clone(index.Out(upstream)), func(e topology.Edge) bool { return !plan.IsResultEdge(e) })
		if len(results) != 1 || len(index.In(upstream)) > 1 {
			return false
		}
		makesCalls = makesCalls || p.Kind(upstream) == plan.KindProgram || p.Kind(upstream) == plan.KindEndpoint
	}
	return makesCalls
}

// plainSender returns the role from which the named one gets its input, if that takes a single edge which has no port or
// key and is not lossy. Otherwise it returns "".
func (f Fingerprint) plainSender(name string) string {
	r := f.Roles[name]
	if len(r.From) != 1 || r.Edges != shortDigest(inboundEdgeText(topology.Edge{From: r.From[0], To: name}, topology.Key{}, "")) {
		return ""
	}
	return r.From[0]
}

// inboundEdgeText returns what StoredRole.Edges covers of an edge to the role.
func inboundEdgeText(e topology.Edge, key topology.Key, lossy topology.Lossy) string {
	return fmt.Sprint(e, key, lossy)
}

// insertedStep returns the step that this edit inserts before a sink to which a clean stop has left records in flight. It
// returns "" if there is none, or if the sink could not recognize those records.
func (d *planDiff) insertedStep(sink string) string {
	name, oldSender := d.newPlan.plainSender(sink), d.oldPlan.plainSender(sink)
	if !d.progress.StoppedCleanly || !slices.Contains(d.progress.InFlight, sink) || !d.inBothPlans(sink) || d.oldPlan.Roles[sink].Splits ||
		!slices.Contains(d.progress.Insertable, name) || d.inBothPlans(name) || oldSender == "" || d.newPlan.plainSender(name) != oldSender {
		return ""
	}
	return name
}

// labelsOutputs returns StoredRole.Inserted for the new plan. The mark lasts until the input has ended, because a run may
// stop before it has read all records in flight again.
func (d *planDiff) labelsOutputs(name string) bool {
	if !slices.Contains(d.progress.Insertable, name) {
		return false
	}
	sink := d.successors(name)[0]
	return d.insertedStep(sink) == name || d.oldPlan.Roles[name].Inserted && slices.Contains(d.progress.Pending, sink)
}
