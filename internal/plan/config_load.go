package plan

import (
	"cmp"
	"time"

	"weir/internal/pipefile"
	"weir/internal/worker/workerconfig"
	"weir/stream"
	"weir/stream/datapath"
	"weir/topology"
)

// stepRecordsPerCore is the default capacity of a built-in step, in records per core. It amounts to two full batches,
// so a core never waits for single lines. If the records are blocks, the node's memory limits how many are in flight.
const stepRecordsPerCore = 512

// lineRecordsPerProcess is the default capacity of a program in mode: line, in records per process. It amounts to one
// full batch, which only a program that handles lines quickly will fill.
const lineRecordsPerProcess = 256

// LoadLimits controls how much work a node accepts for a role, and how long it waits for that work. Package assemble
// copies each field to the field of the same name in roleconfig.Role.
type LoadLimits struct {
	Capacity     int                // records in flight
	HandlerLoops int                // concurrent calls of the handler; 0 means up to Capacity
	Procs        int                // concurrent processes
	DrainTimeout time.Duration      // drain timeout: how long a departing node waits without progress
	Pauses       time.Duration      // total retry delay: the longest that one record may back off, summed over all roles
	Linger       time.Duration      // how long a sink may accumulate records before it writes
	Rate         datapath.Rate      // rate limit across all nodes of the role
	Assembly     *datapath.Assembly // how a merge or an ordered role assembles its input; nil for other roles
	Sharing      datapath.Sharing   // which kinds of work stealing are allowed
}

// baseLoadLimits returns the limits of a role, ignoring its response cache (the key remember).
func (p *Plan) baseLoadLimits(name string) LoadLimits {
	r := p.role(name)
	// The rate limit counts lines, except for an endpoint, where it counts requests.
	l := LoadLimits{Capacity: r.Capacity, Rate: datapath.Rate{PerSecond: r.Rate, Lines: r.kind != KindEndpoint}}
	for _, other := range p.roles { // A record may be in any of the roles.
		l.DrainTimeout = max(l.DrainTimeout, other.Deadline, other.requestTimeout())
		l.Pauses += stream.Backoff(other.Backoff).OrDefault().Longest(cmp.Or(other.Attempts, stream.AttemptsDefault))
	}
	switch r.assemblyMode() {
	case topology.AssemblyParts:
		l.Assembly = &datapath.Assembly{Any: r.Merge.Any, Timeout: r.Merge.Timeout} // Any: a merge need not have a part from every branch.
	case topology.AssemblyOrder:
		l.Assembly = &datapath.Assembly{Order: true, IsImplied: p.impliesOrder(name)}
	}
	// A built-in step has no side effects, so another node may repeat its work. That excludes stateful steps
	// (KindOperator), the user's Go functions, and lookups, because each node has its own version of the table.
	repeatable := r.Step != nil && r.kind != KindOperator && r.stepTraits.Func == "" && r.stepTraits.Table == nil
	// With work stealing (Sharing), idle nodes may process some lines of a block (Lines), or repeat work that is taking long
	// (Speculate). Blocks, which is set below, is like Lines for a program that is started once for each block.
	l.Sharing = datapath.Sharing{Lines: r.Mode == topology.KindLine && r.Document == nil, Speculate: r.Speculate || repeatable}
	switch r.kind {
	case KindSink:
		l.Linger = p.lingerOf(name)
	case KindStep:
		l.HandlerLoops = cmp.Or(r.Procs, p.runMode.Threads)
		l.Capacity = cmp.Or(r.Capacity, min(stepRecordsPerCore*l.HandlerLoops, pipefile.MaxCapacity))
	case KindProgram:
		l.Procs = p.processCount(name)
		defaultCapacity := l.Procs
		switch r.Mode {
		case topology.KindLine:
			defaultCapacity = min(l.Procs*lineRecordsPerProcess, pipefile.MaxCapacity)
			l.HandlerLoops = l.Procs // A process handles one batch at a time.
		// In `mode: frame`, a long-running program exchanges records together with their metadata.
		case topology.KindFrame:
			defaultCapacity = l.Procs * r.frameRecordsPerProcess()
			if r.Threads > 1 {
				defaultCapacity = min(defaultCapacity, pipefile.MaxCapacity)
			}
		}
		l.Capacity = cmp.Or(r.Capacity, defaultCapacity)
		l.Sharing.Blocks = p.canSplitBlocks(name)
	}
	if r.NonIdempotent() { // A lost helper's chunk would be run again.
		l.Sharing = datapath.Sharing{}
	}
	if r.callsFunctionOnSlices() { // The keys capacity, threads and batch count the rows within a slice.
		l.Capacity = min(slicesPerProcess*l.Procs, pipefile.MaxCapacity)
	} else if r.Batch != nil {
		l.adjustForBatches(r)
	}
	return l
}

// frameRecordsPerProcess returns how many records a process in mode frame has by default: one for each thread, or as many
// as it may read ahead of its responses.
func (r *roleInfo) frameRecordsPerProcess() int {
	if r.NonIdempotent() {
		return max(r.Threads, 1)
	}
	return max(r.Threads, workerconfig.WindowRecords)
}

// requestTimeout returns the timeout that the file sets for the requests of an endpoint or an HTTP sink, or 0.
func (r *roleInfo) requestTimeout() time.Duration {
	switch {
	case r.HTTP != nil:
		return r.HTTP.Timeout
	case r.Sink != nil && r.Sink.HTTP != nil:
		return r.Sink.HTTP.Timeout
	}
	return 0
}

// sinkLinger is about ten times the fsync latency of a decent disk, and far less than a person notices.
const sinkLinger = 10 * time.Millisecond

// lingerOf returns how long a sink may accumulate records before it writes them. It is zero if a client waits for the
// ack of each record, and for sinks that post each record, batch by themselves, or write to stdout.
func (p *Plan) lingerOf(name string) time.Duration {
	if sink := p.role(name).sinkTraits; sink.Posts || sink.HoldsAcks || sink.Stdout {
		return 0
	}
	for upstream := range p.Upstream(name) {
		// With Messages, the tap receives individual requests or entries, and a client waits for each. Unserved means that no
		// node runs the tap, because `weir put` supplies its records and waits for their acks.
		if tap := p.role(upstream).tapTraits; tap.Messages || tap.Unserved {
			return 0
		}
	}
	return sinkLinger
}

// adjustForBatches raises the capacity of a role with the key batch, so that its batches can fill even if each record
// is a single line.
func (l *LoadLimits) adjustForBatches(r *roleInfo) {
	const batchesPerWorker = 2 // One batch fills while another is processed.
	if r.kind == KindEndpoint {
		l.Capacity = min(batchesPerWorker*r.Batch.Lines*r.Requests(), pipefile.MaxCapacity)
	} else {
		l.Capacity = max(cmp.Or(r.Capacity, min(batchesPerWorker*r.Batch.Lines*l.Procs, pipefile.MaxCapacity)), r.Batch.Lines)
	}
	// Records wait for their batch inside the handler, so the number of processes must limit neither handler calls nor
	// credit.
	l.HandlerLoops, l.Procs = 0, 0
	l.Sharing.Lines = false // Stolen chunks of a block would make short batches.
	l.Rate.Lines = true
}
