package runner

import (
	"context"

	"weir/internal/state"
	"weir/stream"
)

// AnswerFlow responds to another node's query for how far the records of a pipeline have advanced on this node. It
// returns:
//   - a state.Head for each source with unacked records, which says how far that source is read and acked;
//   - a state.Cursor for each source record that an ordered role with state expects next.
func (rn *Runner) AnswerFlow(_ context.Context, pipeline string) (flow state.Flow, _ error) {
	add := func(role string, source *stream.Source) {
		// blocked means that the source's outlet is waiting for credit or memory.
		next, acked, blocked := source.Head()
		if acked < next.Seq {
			flow.Heads = append(flow.Heads, state.Head{Role: role, Source: next.Source, Gen: next.Gen, Acked: acked, Next: next.Seq, Blocked: blocked})
		}
	}
	for source, tap := range rn.injections.putSources(pipeline) {
		add(tap, source)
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
			flow.Cursors = append(flow.Cursors, state.Cursor{Role: rr.key.Role, Source: id.Source, Gen: id.Gen, Next: id.Seq})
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

// putSources returns the source of each running weir put into a pipeline, mapped to the name of its tap.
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
