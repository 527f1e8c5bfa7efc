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
// workers is the highest concurrency of any role downstream. A tap starts with small blocks, and grows them to a size
// that it derives from workers and the size of its input. If a downstream role has a rate limit, workers is 0: the tap
// then plans no size, and its blocks grow only slowly. A large block is one that exceeds the usual limit on a record's
// size, the setting `record-max`. maxBlockBytes is the limit for large blocks, or 0 if they are not allowed.
//
// Both values are zero in a cluster, where no node knows how many others will join, or whether they accept large blocks.
// Under weir up, blocks are never large, and are planned only for programs that start once for each block.
// Otherwise, whether large blocks are allowed depends only on the graph, and never on the machine. A resumed run can
// therefore continue with the large blocks that it started with, even with less memory or more cores.
func (p *Plan) blockSizing(name string) (workers, maxBlockBytes int) {
	// runMode.Memory is set only if all nodes are in this process. Records is the framing of the role's output.
	isOneProcess := p.runMode.Memory != 0
	knowsWorkers := isOneProcess || p.runMode.Place == LocalProcesses && p.role(name).readsFiles()
	if !knowsWorkers || p.role(name).Tap == nil || p.role(name).Records != Blocks {
		return 0, 0
	}
	index, allowLarge := p.index, true
	for _, e := range index.Out(name) {
		_, keyed := index.Key(e)
		to := p.role(e.To)
		// Large blocks must go unsplit, over an edge that drops nothing, to a program with `mode: each`, which is started once
		// for each record. The program must not be configured to take one JSON document at a time.
		allowLarge = allowLarge && !keyed && index.LossyOf(e) == "" && to.Kind() == topology.KindEach && to.runsProgram() && to.Document == nil
	}
	workers = 1
	rateLimited := false
	// Visit the roles that the tap's records can reach. The search stops at a whole-input role, whose outputs are new
	// records.
	for downstream := range index.Downstream(p.isRecordSource, name) {
		r := p.role(downstream)
		concurrency := p.processCount(downstream)
		if r.HTTP != nil {
			concurrency = cmp.Or(r.Capacity, stream.CapacityDefault) // Capacity is the number of records in flight.
		}
		if !isOneProcess {
			concurrency *= max(r.Nodes, 1)
		}
		workers = max(workers, concurrency, r.Nodes*r.Procs)
		rateLimited = rateLimited || r.Rate > 0
		// A merge or an ordered role limits how much output one record may have, which a large block could exceed.
		allowLarge = allowLarge && r.assemblyMode() == ""
	}
	if !allowLarge && !isOneProcess {
		return 0, 0
	}
	if allowLarge && isOneProcess {
		// The tap's share of the memory is one part in len(p.roles)+1. It must hold one block for each worker, plus one that
		// waits for a worker or an ack.
		blockBytes := p.runMode.Memory / int64((len(p.roles)+1)*(workers+1))
		maxBlockBytes = int(min(max(blockBytes-blockBytes/32, 1), text.MaxPlannedBlockBytes)) // A block's buffer is slightly larger than the block.
	}
	if rateLimited {
		workers = 0
	}
	return workers, maxBlockBytes
}

// canSplitBlocks reports whether a block may be split among several invocations of a program with `mode: each`. Only
// blocks qualify, because any other multi-line record, such as a request, is a single unit. Splitting is not worth it
// if the program consists of known line filters such as grep, which are cheap. Nor is it allowed for a tool such as
// sort or wc, whose output would depend on where the block is split, and thus on timing.
func (p *Plan) canSplitBlocks(name string) bool {
	r := p.role(name)
	if r.Mode != topology.KindEach || r.Document != nil || r.InputPath || r.OutputFiles || !slices.Equal(p.InputFramings(name), []string{Blocks}) {
		return false
	}
	if p.splitsOutput(name) { // The outputs of the invocations would be joined again.
		return false
	}
	commands := shellcmd.Commands(r.Exec, r.Sh)
	needsAllLines := slices.ContainsFunc(commands, shellcmd.Command.NeedsAllLines)
	return !needsAllLines && slices.ContainsFunc(commands, func(c shellcmd.Command) bool { return c.Scope != shellcmd.PerLine })
}

// largeBlockLimit returns workerconfig.Config.BlockMax for a program: the size in bytes up to which it must accept blocks, or
// 0 if no tap sends it blocks that exceed `record-max`.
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
	var callingRoles []string
	for _, name := range p.Roles() {
		switch kind := p.Kind(name); {
		case kind.HasState(), kind == KindStep && p.role(name).stepTraits.Func != "":
			return ""
		case kind == KindProgram, kind == KindEndpoint:
			callingRoles = append(callingRoles, name)
		}
	}
	getsSingleLines := len(callingRoles) == 1 && slices.Equal(p.InputFramings(callingRoles[0]), []string{Lines})
	if !getsSingleLines || !p.AllPathsPassThrough(callingRoles) {
		return ""
	}
	return callingRoles[0]
}
