package plan

import (
	"cmp"
	"time"

	"weir/internal/pipefile"
	"weir/node/worker"
	"weir/stream"
	"weir/topology"
)

// stepRecords is the default capacity of a built-in step for each core: two full batches, so that a core never waits for single lines.
// The node's memory limits how many blocks are in flight.
const stepRecords = 512

// lineRecords is the default capacity for each process of mode line: a full batch. Only quick lines fill one.
const lineRecords = 256

// LoadLimits says how much work a node takes for a role, and how long it waits. Each field is that of the same name in runner.Role.
type LoadLimits struct {
	Capacity     int
	HandlerLoops int
	Procs        int
	Patience     time.Duration
	Pauses       time.Duration
	Linger       time.Duration
	Rate         stream.Rate
	Gather       *stream.Gather
	Sharing      stream.Sharing
}

// plainLoad returns the load that a role has without remember.
func (p *Plan) plainLoad(name string) LoadLimits {
	r := p.of(name)
	l := LoadLimits{Capacity: r.Capacity, Rate: stream.Rate{PerSecond: r.Rate, Lines: r.kind != KindEndpoint}}
	for _, other := range p.roles { // A record may be with each of them.
		l.Patience = max(l.Patience, other.Deadline)
		l.Pauses += stream.Backoff(other.Backoff).OrDefault().Longest(cmp.Or(other.Attempts, stream.AttemptsDefault))
	}
	switch r.gathers() {
	case topology.GatherParts:
		l.Gather = &stream.Gather{Any: r.Merge.Any, Timeout: r.Merge.Timeout}
	case topology.GatherOrder:
		l.Gather = &stream.Gather{Order: true}
	}
	// A built-in step has no side effects, so its work may always be repeated. But each node has its own version of a table.
	repeatable := r.Step != nil && r.kind != KindOperator && r.step.Func == "" && r.step.Table == nil
	l.Sharing = stream.Sharing{Lines: r.Mode == topology.KindLine && r.Document == nil, Speculate: r.Speculate || repeatable}
	switch r.kind {
	case KindSink:
		l.Linger = p.linger(name)
	case KindStep:
		l.HandlerLoops = cmp.Or(r.Procs, p.way.Threads)
		l.Capacity = cmp.Or(r.Capacity, min(stepRecords*l.HandlerLoops, pipefile.MaxCapacity))
	case KindProgram:
		l.Procs = p.procs(r)
		window := l.Procs
		switch r.Mode {
		case topology.KindLine:
			window = min(l.Procs*lineRecords, pipefile.MaxCapacity)
			l.HandlerLoops = l.Procs // A process has one batch at a time.
		case topology.KindFrame:
			window *= worker.WindowRecords
		}
		l.Capacity = cmp.Or(r.Capacity, window)
		l.Sharing.Blocks = p.dividesBlocks(name)
	}
	if r.Batch != nil {
		l.fitBatches(r)
	}
	return l
}

// sinkLinger is ten times an fsync of a fair disk, and far less than a person notices.
const sinkLinger = 10 * time.Millisecond

// linger returns how long a sink may let records collect. It may not where a client waits for the ack of each.
func (p *Plan) linger(name string) time.Duration {
	if sink := p.of(name).sink; sink.Posts || sink.HoldsAcks || sink.Stdout {
		return 0
	}
	for above := range p.Upstream(name) {
		if tap := p.of(above).tap; tap.Messages || tap.Unserved {
			return 0
		}
	}
	return sinkLinger
}

// procs is how many processes of a role's program a node runs at once.
func (p *Plan) procs(r *role) int { return cmp.Or(r.Procs, p.way.CPUs) }

// fitBatches lets a role with the key batch take enough records to fill its batches, even if each record is one line.
func (l *LoadLimits) fitBatches(r *role) {
	const ahead = 2 // One batch fills while another is worked on.
	if r.kind == KindEndpoint {
		l.Capacity = min(ahead*r.Batch.Lines*r.Requests(), pipefile.MaxCapacity)
	} else {
		l.Capacity = max(cmp.Or(r.Capacity, min(ahead*r.Batch.Lines*l.Procs, pipefile.MaxCapacity)), r.Batch.Lines)
	}
	// Records wait for their batch inside the handler, so neither its calls nor the credit may be limited by the processes.
	l.HandlerLoops, l.Procs = 0, 0
	l.Sharing.Lines = false // The pieces of a block would be short batches.
	l.Rate.Lines = true
}
