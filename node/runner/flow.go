package runner

import (
	"context"

	"weir/internal/state"
	"weir/stream"
)

// AnswerFlow returns how far the records of a pipeline have come on this node.
func (rn *Runner) AnswerFlow(_ context.Context, pipeline string) (flow state.Flow, _ error) {
	add := func(role string, source *stream.Source) {
		next, acked, blocked := source.Head()
		if acked < next.Seq {
			flow.Heads = append(flow.Heads, state.Head{Role: role, Source: next.Source, Gen: next.Gen, Acked: acked, Next: next.Seq, Blocked: blocked})
		}
	}
	for source, tap := range rn.injections.sources(pipeline) {
		add(tap, source)
	}
	for _, rr := range rn.all() {
		if rr.key.Pipeline != pipeline || rr.ctx.Err() != nil {
			continue
		}
		for _, source := range rr.sources() {
			add(rr.key.Role, source)
		}
		if rr.state == nil {
			continue
		}
		for _, id := range rr.inlet.Awaited() {
			flow.Cursors = append(flow.Cursors, state.Cursor{Role: rr.key.Role, Source: id.Source, Gen: id.Gen, Next: id.Seq})
		}
	}
	return flow, nil
}

// sources returns those of the partitions that the role reads.
func (rr *roleRun) sources() (all []*stream.Source) {
	rr.mu.Lock()
	defer rr.mu.Unlock()
	for _, p := range rr.partitions {
		if p.run != nil && p.run.source != nil {
			all = append(all, p.run.source)
		}
	}
	return all
}

// sources returns those of the puts into a pipeline, with the names of their taps.
func (is *injections) sources(pipeline string) map[*stream.Source]string {
	is.mu.Lock()
	defer is.mu.Unlock()
	taps := make(map[*stream.Source]string)
	for in := range is.running {
		if in.Pipeline == pipeline && in.Tap != "" && in.source != nil {
			taps[in.source] = in.Tap
		}
	}
	return taps
}
