package plan

import (
	"cmp"
	"maps"
	"slices"

	"weir/internal/pipefile"
	"weir/topology"
)

// RoleSummary sums up what the plan says of one role. Each reason completes a sentence after "since".
type RoleSummary struct {
	Kind Kind

	// Gets says what its records are: Lines, Blocks, Files, or the name of the port dead or err. It has several of these
	// if its inputs differ, and none for a tap.
	Gets []string
	// Emits is how a tap, a whole role or a step cuts its output; "": each record keeps the cut with which it came.
	Emits    string
	EmitsWhy string

	State    Storage
	StateWhy string

	// AcksEnd lists the roles whose acks this role's own ack waits for, sorted. It has the role itself if the acks begin there.
	AcksEnd []string

	Order    Order
	OrderWhy string

	Again RerunBehavior
}

// A Kind says how a role runs.
type Kind string

const (
	KindTap      Kind = "tap"
	KindSink     Kind = "sink"
	KindProgram  Kind = "program"  // It gets one record after the other.
	KindEndpoint Kind = "endpoint" // It makes a request of each record.
	KindMerge    Kind = "merge"    // It joins the parts of a record, without a program.
	KindStep     Kind = "step"     // It is a built-in step or Go code without state. The first half of an aggregate is one.
	KindOperator Kind = "operator" // It is a step that keeps state, and emits while its input still comes.
	KindTotal    Kind = "total"    // It stores the partial sums of an aggregate, and adds them up at their end.
	KindWhole    Kind = "whole"    // It stores its input, and runs a program over all of it.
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

// HasState reports whether such a role stores its input, or what follows from it.
func (k Kind) HasState() bool { return k == KindOperator || k == KindTotal || k == KindWhole }

// Storage is where the state of a role is.
type Storage string

const (
	StorageNone   Storage = ""
	StorageSpool  Storage = "spool files" // They are on one node.
	StorageShards Storage = "shards"      // They are in a node's store, and a second node may have a copy.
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
	r := p.of(name)
	sum := RoleSummary{Kind: r.kind, Gets: p.gets(name), Emits: r.Records, EmitsWhy: p.whyRecords(name), AcksEnd: p.acksEnd(name), Again: p.again(name)}
	sum.State, sum.StateWhy = p.storage(name)
	sum.Order, sum.OrderWhy = p.order(name)
	return sum
}

// StateOwner returns the role that has the state of one that the user has written. That of an aggregate is its total.
func (p *Plan) StateOwner(name string) string { return cmp.Or(p.file.TotalOf(name), name) }

// Storage returns where a role has its state.
func (p *Plan) Storage(name string) Storage {
	storage, _ := p.storage(name)
	return storage
}

func (p *Plan) storage(name string) (_ Storage, why string) {
	r := p.of(name)
	switch {
	case !r.kind.HasState():
		return StorageNone, ""
	case r.kind == KindOperator:
		return StorageShards, "it stores its state and its output in one commit"
	case p.way.Place == RemoteCluster && r.Copies == 0 && !r.Local: // pipefile.FromShippedRole gives it two copies.
		return StorageShards, "a run on a cluster outlives the loss of a node"
	}
	sharded, why := pipefile.WantsShards(r.Role)
	if sharded {
		return StorageShards, why
	}
	return StorageSpool, why
}

// HoldsAcks reports whether a step with state acks a line only when the roles downstream have. One such as dedupe must do so without a
// data directory, since nothing else would have the line after a crash. It also must if its acks are awaited: they end a job, or tell a
// window that it has a whole file.
func (p *Plan) HoldsAcks(name string, awaited bool) bool {
	return p.of(name).step.Stateful && (awaited || !p.way.DataDir)
}

// awaitsAcks is the argument of HoldsAcks for the graph of the file.
func (p *Plan) awaitsAcks(name string) bool {
	feedsWindow := p.index.Upstream(nil, p.windows...)[name]
	return p.ReceivesJobs(name) || feedsWindow && ofFiles(p.of(name).Feeds)
}

// endsAcks reports whether a role acks a record without waiting for any other role.
func (p *Plan) endsAcks(name string) bool {
	kind := p.Kind(name)
	return kind == KindSink || kind.HasState() && !p.HoldsAcks(name, p.awaitsAcks(name))
}

func (p *Plan) acksEnd(name string) []string {
	if p.endsAcks(name) {
		return []string{name}
	}
	awaited := p.along(name, func(e topology.Edge) bool { return !p.endsAcks(e.From) && p.index.LossyOf(e) == "" })
	return slices.DeleteFunc(slices.Sorted(maps.Keys(awaited)), func(role string) bool { return !p.endsAcks(role) })
}

func (p *Plan) order(name string) (_ Order, why string) {
	switch r := p.of(name); {
	case r.kind == KindOperator:
		return SourceOrder, "its result depends on which line comes first"
	case r.sink.Upserts:
		return SourceOrder, "a later line must replace an earlier one"
	case r.Order:
		return SourceOrder, "it has order: source"
	case !r.kind.HasState() && p.keyed(name):
		return KeyOrder, "an edge that leads to it has a key"
	}
	return AnyOrder, ""
}

// keyed reports whether the file gives a key to an edge that leads to a role. The index also has the keys that merges and orders imply.
func (p *Plan) keyed(name string) bool {
	return slices.ContainsFunc(p.file.Pipeline.Keys, func(k topology.EdgeKey) bool { return k.To == name })
}

// ReceivesJobs reports whether a role is a tap of jobs, or downstream of one.
func (p *Plan) ReceivesJobs(name string) bool { return ReceivesJobsIn(p.file.Pipeline, name) }

// ReceivesJobsIn is ReceivesJobs for a pipeline in the cluster's log, which may have changed since the node read its file.
func ReceivesJobsIn(logged topology.Pipeline, name string) bool {
	above := logged.Index().Upstream(nil, name)
	return slices.ContainsFunc(logged.Roles, func(r topology.Role) bool { return r.Jobs != nil && (r.Name == name || above[r.Name]) })
}
