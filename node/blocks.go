package node

import (
	"cmp"

	"weir/internal/base/platform"
	"weir/node/spec"
	"weir/node/tap"
	"weir/stream"
	"weir/topology"
)

// planBlocks returns Workers and BlockMax of a tap.Config. They are zero in a cluster: no node knows how many others will come, nor
// whether they take blocks above record-max. Otherwise only the graph says whether BlockMax is zero. So a run goes on with the large blocks
// that it began with, also with less memory or more cores.
func planBlocks(f *spec.File, name string, opt AssembleOptions) (workers, blockMax int) {
	if opt.Memory == 0 || f.Roles[name].Tap == nil || f.Roles[name].Records != "block" {
		return 0, 0
	}
	x, large := f.Pipeline.Index(), true
	for _, e := range x.Out(name) {
		_, keyed := x.Key(e)
		to := f.Roles[e.To]
		large = large && !keyed && x.LossyOf(e) == "" && to.Kind() == topology.KindEach && (to.Sh != "" || len(to.Exec) > 0) && to.Document == nil
	}
	workers = 1
	paced := false
	for after := range x.Downstream(func(role string) bool { return f.Roles[role].Kind().Reads() }, name) {
		r := f.Roles[after]
		each := cmp.Or(r.Procs, platform.CPUs())
		if r.HTTP != nil {
			each = cmp.Or(r.Capacity, stream.CapacityDefault)
		}
		workers, paced = max(workers, each, r.Nodes*r.Procs), paced || r.Rate > 0
		large = large && gatherOf(r) == nil // what comes of one record has a limit there
	}
	if large {
		// The tap's share of the memory holds a block for each worker, and one more that waits for a worker or for its ack.
		block := opt.Memory / int64((len(f.Roles)+1)*(workers+1))
		blockMax = int(min(max(block-block/32, 1), tap.BlockBytesMax)) // its buffer is a little larger
	}
	if paced {
		workers = 0
	}
	return workers, blockMax
}

// largeBlocks returns the BlockMax of a worker.Config.
func largeBlocks(f *spec.File, name string, opt AssembleOptions) int {
	for _, e := range f.Pipeline.Index().In(name) {
		if _, blockMax := planBlocks(f, e.From, opt); blockMax > 0 {
			return tap.BlockBytesMax
		}
	}
	return 0
}
