package plan

import (
	"cmp"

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
		blockMax = int(min(max(block-block/32, 1), text.BlockBytesMax)) // its buffer is a little larger
	}
	if paced {
		workers = 0
	}
	return workers, blockMax
}

// largeBlocks returns the BlockMax of a worker.Config.
func (p *Plan) largeBlocks(name string) int {
	for _, e := range p.index.In(name) {
		if _, blockMax := p.blocks(e.From); blockMax > 0 {
			return text.BlockBytesMax
		}
	}
	return 0
}
