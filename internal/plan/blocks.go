package plan

import (
	"cmp"
	"slices"

	"weir/internal/base/shellcmd"
	"weir/internal/connector/text"
	"weir/stream"
	"weir/topology"
)

// blocks returns Workers and BlockMax of a tap.Config. They are zero in a cluster: no node knows how many others will come, nor
// whether they take blocks above record-max. Otherwise only the graph says whether BlockMax is zero. So a run goes on with the large blocks
// that it began with, also with less memory or more cores.
func (p *Plan) blocks(name string) (workers, blockMax int) {
	if p.way.Memory == 0 || p.of(name).Tap == nil || p.of(name).Records != Blocks {
		return 0, 0
	}
	x, large := p.index, true
	for _, e := range x.Out(name) {
		_, keyed := x.Key(e)
		to := p.of(e.To)
		large = large && !keyed && x.LossyOf(e) == "" && to.Kind() == topology.KindEach && to.program() && to.Document == nil
	}
	workers = 1
	paced := false
	for after := range x.Downstream(p.reads, name) {
		r := p.of(after)
		each := p.procs(r)
		if r.HTTP != nil {
			each = cmp.Or(r.Capacity, stream.CapacityDefault)
		}
		workers = max(workers, each, r.Nodes*r.Procs)
		paced = paced || r.Rate > 0
		large = large && r.gathers() == "" // what comes of one record has a limit there
	}
	if large {
		// The tap's share of the memory holds a block for each worker, and one more that waits for a worker or for its ack.
		block := p.way.Memory / int64((len(p.roles)+1)*(workers+1))
		blockMax = int(min(max(block-block/32, 1), text.MaxPlannedBlockBytes)) // its buffer is a little larger
	}
	if paced {
		workers = 0
	}
	return workers, blockMax
}

// dividesBlocks reports whether a program of mode each may get the lines of a block in several runs. Any other record of several lines
// is one thing, such as a request. Known filters are cheap, and what a tool such as sort or wc prints would depend on timing.
func (p *Plan) dividesBlocks(name string) bool {
	r := p.of(name)
	if r.Mode != topology.KindEach || r.Document != nil || !slices.Equal(p.gets(name), []string{Blocks}) {
		return false
	}
	commands := shellcmd.Commands(r.Exec, r.Sh)
	across := slices.ContainsFunc(commands, func(c shellcmd.Command) bool { return c.Across && !c.Doubt })
	return !across && slices.ContainsFunc(commands, func(c shellcmd.Command) bool { return c.Scope != shellcmd.PerLine })
}

// largeBlocks returns the BlockMax of a worker.Config.
func (p *Plan) largeBlocks(name string) int {
	for _, e := range p.index.In(name) {
		if _, blockMax := p.blocks(e.From); blockMax > 0 {
			return text.MaxPlannedBlockBytes
		}
	}
	return 0
}

// SoleCaller returns the only program or endpoint, if it gets single lines and every way from a tap to a sink passes it. Otherwise, or if
// a role has state or Go code, it returns "". A limit on the calls of that role bounds all that a run spends and stores.
func (p *Plan) SoleCaller() string {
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
	if len(callers) != 1 || !slices.Equal(p.gets(callers[0]), []string{Lines}) {
		return ""
	}
	for name := range p.index.Downstream(func(name string) bool { return name == callers[0] }, taps...) {
		if p.Kind(name) == KindSink {
			return ""
		}
	}
	return callers[0]
}
