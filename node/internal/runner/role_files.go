package runner

import (
	"cmp"
	"context"
	"slices"

	"weir/internal/record/fileref"
	"weir/internal/ship/largefile"
	"weir/node/internal/hotswap"
	"weir/node/internal/report"
	"weir/stream"
	"weir/stream/receive"
	"weir/topology"
)

// openFileScope lets the role use files that travel by reference, and returns the context in which it finds them. A tap
// serves its files from the start, because a replay may need one that this run does not read.
func (rr *roleRunner) openFileScope(ctx context.Context) context.Context {
	rr.fileScope = rr.Files.NewScope(rr.key.Pipeline)
	if tap, ok := rr.cfg.Tap.(largefile.Tap); ok {
		if inputs, ok := tap.FileInputs(); ok {
			rr.fileScope.ServeInputs(inputs)
		}
	}
	return rr.fileScope.NewContext(ctx)
}

// configureFileRefs tells the inlet whether the role can process references. A sink needs no prefetching, because it
// downloads several files concurrently, straight to their destination.
func (rr *roleRunner) configureFileRefs(in *receive.InletConfig) {
	p, _ := rr.Consensus.State().Pipeline(rr.key.Pipeline)
	if sink, ok := rr.cfg.Sink.(fileref.Uploader); ok {
		in.PrefersFileRefs = sink.PrefersFileRefs()
	}
	if !in.Serial && slices.ContainsFunc(p.Roles, func(r topology.Role) bool { return r.Records == "file" }) {
		in.SmallInputs = rr.fileScope.NewSmallInputs(rr.ctx, cmp.Or(p.RecordMax, stream.RecordBytesMax))
		in.SmallOutputs = rr.fileScope
	}
	if sink, ok := rr.cfg.Sink.(fileref.Consumer); ok {
		in.ConsumesFileRefs = sink.ConsumesFileRefs()
	}
	if consumesFileRefs(rr.cfg.Handler) {
		in.ConsumesFileRefs = true
		in.PrefetchFile = func(header map[string]string) { rr.fileScope.Prefetch(rr.ctx, header) }
	}
}

func consumesFileRefs(h stream.Handler) bool {
	consumer, ok := hotswap.Running(h).(fileref.Consumer)
	return ok && consumer.ConsumesFileRefs()
}

// ReportStoreDetours completes the roles in a report that Report has filled in.
func (rn *Runner) ReportStoreDetours(r *report.Node) {
	for _, rr := range rn.allRoles() {
		isOfRole := func(role report.Role) bool { return role.Pipeline == rr.key.Pipeline && role.Role == rr.key.Role }
		if i := slices.IndexFunc(r.Roles, isOfRole); i >= 0 {
			r.Roles[i].StoreDetours = rr.fileScope.Detours()
		}
	}
}
