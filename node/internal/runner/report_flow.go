package runner

import (
	"context"

	"weir/internal/roleconfig"
	"weir/internal/state"
	"weir/stream/send"
)

// AnswerFlow handles the RPC that asks for a state.Flow: a snapshot of how far the records of a pipeline have advanced on
// this node. A step that aggregates by time window uses it to tell an idle partition from one whose records are delayed
// on their way. The snapshot has two lists:
//   - Heads says, for each source with unacked records, how far it has been read and acked.
//   - Cursors says, for each role with state that takes its input in source order, which record of each source it needs next.
func (rn *Runner) AnswerFlow(_ context.Context, pipeline string) (flow state.Flow, _ error) {
	addSource := func(role string, source *send.Source) {
		// next is the ID of the source's next record, and acked is its low-water mark. blocked means that the source's outlet
		// is waiting for credit or memory.
		next, acked, blocked := source.Head()
		held := rn.holds.Has(roleconfig.Key{Pipeline: pipeline, Role: role}) // A held source is silent, but must not count as idle.
		if acked < next.Seq || held {
			flow.Heads = append(flow.Heads, state.SourceProgress{
				Role: role, Source: next.Source, Gen: next.Gen, Acked: acked, Next: next.Seq, Blocked: blocked || held,
			})
		}
	}
	// An injection is a temporary source of records. It either serves `weir put`, or replays dead letters. The latter kind
	// has no tap, and is left out.
	for _, in := range rn.Injections.Started() {
		if in.Pipeline == pipeline && in.Tap != "" {
			addSource(in.Tap, in.Source)
		}
	}
	for _, role := range rn.allRoles() {
		if role.key.Pipeline != pipeline || role.ctx.Err() != nil {
			continue
		}
		for _, source := range role.tap.Sources() {
			addSource(role.key.Role, source)
		}
		if role.state == nil { // The role has no state.
			continue
		}
		// A role that takes its input in order holds back later records until the awaited ones arrive. Other roles await none.
		for _, id := range role.inlet.Awaited() {
			flow.Cursors = append(flow.Cursors, state.RoleProgress{Role: role.key.Role, Source: id.Source, Gen: id.Gen, Next: id.Seq})
		}
	}
	return flow, nil
}
