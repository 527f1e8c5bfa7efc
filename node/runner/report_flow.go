package runner

import (
	"context"

	"weir/internal/state"
	"weir/stream"
)

// AnswerFlow handles the RPC that asks how far the records of a pipeline have advanced on this node. A windowing step
// uses the result to tell an idle partition from one whose records are delayed on their way. The state.Flow has:
//   - a Head for each source with unacked records, which says how far that source is read and acked;
//   - a Cursor for each source from which an ordered role with state awaits a record, with that record's sequence number.
func (rn *Runner) AnswerFlow(_ context.Context, pipeline string) (flow state.Flow, _ error) {
	add := func(role string, source *stream.Source) {
		// next is the ID of the source's next record, and acked is its low-water mark. blocked means that the source's outlet
		// is waiting for credit or memory.
		next, acked, blocked := source.Head()
		if acked < next.Seq {
			flow.Heads = append(flow.Heads, state.SourceProgress{Role: role, Source: next.Source, Gen: next.Gen, Acked: acked, Next: next.Seq, Blocked: blocked})
		}
	}
	for source, tapName := range rn.injections.putSources(pipeline) {
		add(tapName, source)
	}
	for _, rr := range rn.allRoles() {
		if rr.key.Pipeline != pipeline || rr.ctx.Err() != nil {
			continue
		}
		for _, source := range rr.activeSources() {
			add(rr.key.Role, source)
		}
		if rr.state == nil {
			continue
		}
		// An ordered role holds records back until these source records arrive.
		for _, id := range rr.inlet.Awaited() {
			flow.Cursors = append(flow.Cursors, state.RoleProgress{Role: rr.key.Role, Source: id.Source, Gen: id.Gen, Next: id.Seq})
		}
	}
	return flow, nil
}

// activeSources returns the sources of the partitions that the role is reading.
func (rr *roleRunner) activeSources() (all []*stream.Source) {
	rr.mu.Lock()
	defer rr.mu.Unlock()
	for _, p := range rr.partitions {
		if p.run != nil && p.run.source != nil {
			all = append(all, p.run.source)
		}
	}
	return all
}

// putSources returns the source of each `weir put` command that is pushing records into a pipeline, mapped to the name
// of its tap. The registry tracks all injections, which are temporary sources that bring in records from outside the
// running taps. The other injections replay dead letters, and have no tap.
func (reg *injectionRegistry) putSources(pipeline string) map[*stream.Source]string {
	reg.mu.Lock()
	defer reg.mu.Unlock()
	taps := make(map[*stream.Source]string)
	for in := range reg.running {
		if in.Pipeline == pipeline && in.Tap != "" && in.source != nil {
			taps[in.source] = in.Tap
		}
	}
	return taps
}
