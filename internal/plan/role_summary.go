package plan

import (
	"cmp"
	"maps"
	"slices"

	"weir/internal/pipefile"
	"weir/topology"
)

// A RoleSummary collects the main decisions of the plan for one role, as weir lint --explain prints them. Each field
// that ends in Why is the reason for a decision, phrased to follow the word "since".
type RoleSummary struct {
	Kind Kind

	// Gets describes the records that the role receives. Each entry is a framing (Lines, Blocks or Files), or "dead" or "err"
	// for an edge that carries another role's dead letters or stderr. It is empty for a tap.
	Gets []string
	// Emits is the framing (Lines, Blocks or Files) of the output of a tap, a whole-input role or a step. It is "" for
	// other roles, whose records retain the framing with which they arrived.
	Emits    string
	EmitsWhy string

	State    Storage
	StateWhy string

	// AcksEnd lists, sorted, the roles that must have stored a record's outputs before this role acks it. Acks originate at
	// those roles: they are sinks or roles with state, and ack without waiting for any other role. If this role is itself of
	// that kind, it is the only entry.
	AcksEnd []string

	Order    Order
	OrderWhy string

	// Again is the rerun behavior: what the role does in a second run.
	Again RerunBehavior
}

// A Kind classifies a role by how it runs. An aggregate in the file may run as two roles: a KindStep that computes partial
// sums, followed by a generated KindTotal.
type Kind string

const (
	KindTap      Kind = "tap"
	KindSink     Kind = "sink"
	KindProgram  Kind = "program"  // a program that processes one record after another
	KindEndpoint Kind = "endpoint" // sends an HTTP request for each record
	KindMerge    Kind = "merge"    // joins the parts of a record, without a program
	KindStep     Kind = "step"     // a stateless built-in step or Go function, including the first role of an aggregate
	KindOperator Kind = "operator" // a stateful step that emits while input still arrives
	KindTotal    Kind = "total"    // the second role of an aggregate, which stores partial sums and adds them up at the end
	KindWhole    Kind = "whole"    // a whole-input role, which stores its input and runs a program over all of it
)

func kindOf(r pipefile.Role) Kind {
	switch {
	case r.Tap != nil:
		return KindTap
	case r.Sink != nil:
		return KindSink
	case r.HTTP != nil:
		return KindEndpoint
	case r.Kind() == topology.KindMerge:
		return KindMerge
	case r.Stateful():
		return KindOperator
	case r.IsTotal():
		return KindTotal
	case r.Mode == topology.KindWhole:
		return KindWhole
	case r.Step != nil:
		return KindStep
	}
	return KindProgram
}

// HasState reports whether roles of this kind store their input, or state derived from it.
func (k Kind) HasState() bool { return k == KindOperator || k == KindTotal || k == KindWhole }

// Storage describes where a role stores its state.
type Storage string

const (
	StorageNone   Storage = ""
	StorageSpool  Storage = "spool files" // files on a single node
	StorageShards Storage = "shards"      // key-value stores, which a second node may replicate
)

// Order is the order in which a role needs its records.
type Order string

const (
	AnyOrder    Order = "any"
	KeyOrder    Order = "of each key"
	SourceOrder Order = "of the source"
)

// Summary returns the summary of a role.
func (p *Plan) Summary(name string) RoleSummary {
	r := p.role(name)
	summary := RoleSummary{Kind: r.kind, Gets: p.InputFramings(name), Emits: r.Records, EmitsWhy: p.framingReason(name),
		AcksEnd: p.awaitedAckOrigins(name), Again: p.rerunBehavior(name)}
	summary.State, summary.StateWhy = p.chooseStorage(name)
	summary.Order, summary.OrderWhy = p.requiredOrder(name)
	return summary
}

// StateOwner returns the role that holds the state of a user-declared role. For an aggregate, that is its generated
// second role (KindTotal). For any other role, it is the role itself.
func (p *Plan) StateOwner(name string) string { return cmp.Or(p.file.TotalOf(name), name) }

// Storage returns where a role stores its state.
func (p *Plan) Storage(name string) Storage {
	storage, _ := p.chooseStorage(name)
	return storage
}

// chooseStorage decides where a role stores its state, and explains the decision.
func (p *Plan) chooseStorage(name string) (_ Storage, reason string) {
	r := p.role(name)
	switch {
	case !r.kind.HasState():
		return StorageNone, ""
	case r.kind == KindOperator:
		return StorageShards, "it stores its state and its output in one commit"
	// On a remote cluster, a role gets two replicas by default, which requires shards. The default does not apply if the
	// role sets `copies`, or if all its nodes are in one process (Local).
	case p.runMode.Place == RemoteCluster && r.Copies == 0 && !r.Local:
		return StorageShards, "a run on a cluster outlives the loss of a node"
	}
	sharded, reason := pipefile.WantsShards(r.Role)
	if sharded {
		return StorageShards, reason
	}
	return StorageSpool, reason
}

// HoldsAcks reports whether a stateful step, such as dedupe, acks a line only after the roles downstream have acked it.
// Normally it acks as soon as it has stored the line. Without a data directory it must wait, because it would lose the
// line in a crash.
//
// It must also wait if acksSignalCompletion is true, which means that an early ack would falsely report work as complete.
// An ack may finish a job, or tell a windowed aggregate downstream that all lines of a file have arrived.
func (p *Plan) HoldsAcks(name string, acksSignalCompletion bool) bool {
	return p.role(name).stepTraits.Stateful && (acksSignalCompletion || !p.runMode.DataDir)
}

// acksSignalCompletion computes the argument of HoldsAcks from the graph of the file.
func (p *Plan) acksSignalCompletion(name string) bool {
	// An aggregate over unbounded input (one of liveWindows) may conclude from acks that a part of the input, such as a file,
	// has ended. That matters if such an aggregate is downstream of this role, and if the inputs that reach this role (Feeds)
	// include one whose end is detected that way.
	feedsWindow := p.index.Upstream(nil, p.liveWindows...)[name]
	return p.ReceivesJobs(name) || feedsWindow && hasAckTerminatedFeed(p.role(name).Feeds)
}

// originatesAcks reports whether a role acks a record without waiting for any other role.
func (p *Plan) originatesAcks(name string) bool {
	kind := p.Kind(name)
	return kind == KindSink || kind.HasState() && !p.HoldsAcks(name, p.acksSignalCompletion(name))
}

// awaitedAckOrigins returns the roles at which the acks that a role waits for originate. Roles beyond a lossy edge do not
// count, because no ack waits for such an edge.
func (p *Plan) awaitedAckOrigins(name string) []string {
	if p.originatesAcks(name) {
		return []string{name}
	}
	awaited := p.ReachableVia(name, func(e topology.Edge) bool { return !p.originatesAcks(e.From) && p.index.LossyOf(e) == "" })
	return slices.DeleteFunc(slices.Sorted(maps.Keys(awaited)), func(role string) bool { return !p.originatesAcks(role) })
}

// requiredOrder returns the order in which a role needs its records, and the reason.
func (p *Plan) requiredOrder(name string) (_ Order, reason string) {
	switch r := p.role(name); {
	case r.kind == KindOperator:
		return SourceOrder, "its result depends on which line comes first"
	case r.sinkTraits.Upserts:
		return SourceOrder, "a later line must replace an earlier one"
	case r.Order:
		return SourceOrder, "it has order: source"
	case !r.kind.HasState() && p.hasKeyedInput(name):
		return KeyOrder, "an edge that leads to it has a key"
	}
	return AnyOrder, ""
}

// hasKeyedInput reports whether the file declares a routing key on an incoming edge of a role. It does not use p.index,
// which also contains the keys that merges and ordered roles imply.
func (p *Plan) hasKeyedInput(name string) bool {
	return slices.ContainsFunc(p.file.Pipeline.Keys, func(k topology.EdgeKey) bool { return k.To == name })
}

// ReceivesJobs reports whether a role is a tap of jobs, or downstream of one.
func (p *Plan) ReceivesJobs(name string) bool { return ReceivesJobsIn(p.file.Pipeline, name) }

// ReceivesJobsIn is ReceivesJobs for a pipeline in the Raft log, which may have changed since the node read its file.
func ReceivesJobsIn(logged topology.Pipeline, name string) bool {
	upstream := logged.Index().Upstream(nil, name)
	return slices.ContainsFunc(logged.Roles, func(r topology.Role) bool { return r.Jobs != nil && (r.Name == name || upstream[r.Name]) })
}
