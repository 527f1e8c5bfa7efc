package plan

import (
	"cmp"
	"slices"

	"weir/internal/base/shellcmd"
	"weir/internal/connector/text"
	"weir/stream"
	"weir/topology"
)

// blockSizing returns the two values from which a tap chooses the size of its blocks, which are records of many lines.
// Blocks should be small enough to keep all workers busy, and large enough to amortize the start of a process.
//
// workers is the highest concurrency of any role downstream, or 0 if one of them has a rate limit. maxBlockBytes is the
// size limit for blocks that may exceed record-max, or 0 if such large blocks are not allowed.
//
// Both are zero in a cluster, where no node knows how many others will join, or whether they accept large blocks.
// Otherwise only the graph decides whether maxBlockBytes is zero. A resumed run can therefore continue with the large
// blocks that it started with, even with less memory or more cores.
func (p *Plan) blockSizing(name string) (workers, maxBlockBytes int) {
	if p.runMode.Memory == 0 || p.role(name).Tap == nil || p.role(name).Records != Blocks { // Memory is set only if all nodes are in this process.
		return 0, 0
	}
	index, allowLarge := p.index, true
	for _, e := range index.Out(name) {
		_, keyed := index.Key(e)
		to := p.role(e.To)
		// Large blocks must go unsplit, over an edge that drops nothing, to a program in mode: each (KindEach), which starts
		// once for each record. A role with Document takes one JSON document at a time instead.
		allowLarge = allowLarge && !keyed && index.LossyOf(e) == "" && to.Kind() == topology.KindEach && to.runsProgram() && to.Document == nil
	}
	workers = 1
	rateLimited := false
	// The walk downstream stops at roles where new records originate.
	for downstream := range index.Downstream(p.isRecordSource, name) {
		r := p.role(downstream)
		concurrency := p.processCount(r)
		if r.HTTP != nil {
			concurrency = cmp.Or(r.Capacity, stream.CapacityDefault) // Capacity is the number of records in flight.
		}
		workers = max(workers, concurrency, r.Nodes*r.Procs)
		rateLimited = rateLimited || r.Rate > 0
		allowLarge = allowLarge && r.assemblyMode() == "" // A merge or an ordered role limits the output of one record.
	}
	if allowLarge {
		// The tap's share of the memory must hold one block for each worker, plus one that waits for a worker or an
		// ack.
		blockBytes := p.runMode.Memory / int64((len(p.roles)+1)*(workers+1))
		maxBlockBytes = int(min(max(blockBytes-blockBytes/32, 1), text.MaxPlannedBlockBytes)) // A block's buffer is slightly larger than the block.
	}
	if rateLimited {
		workers = 0
	}
	return workers, maxBlockBytes
}

// canSplitBlocks reports whether a block may be split among several invocations of a program in mode: each. Only blocks
// qualify, because any other multi-line record, such as a request, is a single unit. Known line filters such as grep
// are too cheap to be worth it, and the output of a tool such as sort or wc would depend on timing.
func (p *Plan) canSplitBlocks(name string) bool {
	r := p.role(name)
	if r.Mode != topology.KindEach || r.Document != nil || !slices.Equal(p.inputFramings(name), []string{Blocks}) {
		return false
	}
	commands := shellcmd.Commands(r.Exec, r.Sh)
	// A command such as sort combines several lines (Across). Doubt marks a command of which that is only suspected.
	needsAllLines := slices.ContainsFunc(commands, func(c shellcmd.Command) bool { return c.Across && !c.Doubt })
	return !needsAllLines && slices.ContainsFunc(commands, func(c shellcmd.Command) bool { return c.Scope != shellcmd.PerLine })
}

// largeBlockLimit returns worker.Config.BlockMax for a program: the size in bytes up to which it must accept blocks, or
// 0 if no tap sends it blocks that exceed record-max.
func (p *Plan) largeBlockLimit(name string) int {
	for _, e := range p.index.In(name) {
		if _, maxBlockBytes := p.blockSizing(e.From); maxBlockBytes > 0 {
			return text.MaxPlannedBlockBytes
		}
	}
	return 0
}

// SoleCallingRole returns the pipeline's only program or endpoint, provided that it receives single lines and that
// every path from a tap to a sink passes through it. A limit on the calls of that role then bounds everything that a
// run spends and stores. It returns "" if there is no such role, or if any role has state or runs Go code.
func (p *Plan) SoleCallingRole() string {
	var callers, taps []string
	for _, name := range p.Roles() {
		switch kind := p.Kind(name); {
		case kind.HasState(), kind == KindStep && p.StepTraits(name).Func != "":
			return ""
		case kind == KindTap:
			taps = append(taps, name)
		case kind == KindProgram, kind == KindEndpoint:
			callers = append(callers, name)
		}
	}
	if len(callers) != 1 || !slices.Equal(p.inputFramings(callers[0]), []string{Lines}) {
		return ""
	}
	for name := range p.index.Downstream(func(name string) bool { return name == callers[0] }, taps...) {
		if p.Kind(name) == KindSink {
			return ""
		}
	}
	return callers[0]
}
