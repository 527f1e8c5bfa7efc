package assemble

import (
	"testing"

	"weir/consensus/state"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/specfile"
	"weir/internal/state/shardhost"
)

// A dedupe acks a stream before the window has received its lines, so the end of that stream must not release the
// watermark.
func TestPartitionEndsOnlyWithItsDedupe(t *testing.T) {
	f, err := specfile.Parse("weir.yaml", []byte(`
pipeline: p
graph: log -> fresh -> count -> out
roles:
  log:   {tap: {file: in.log, follow: true}}
  fresh: {dedupe: {key: .id}}
  count: {aggregate: {window: {size: 1m, time: .t}, into: {n: count}}}
  out:   {sink: discard}
`), nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, emitted := range []bool{false, true} {
		claims := []state.Claim{{Role: "fresh", Done: emitted}, {Role: "log", Shared: true, Done: true}}
		s := &state.State{Pipelines: []state.Pipeline{{Pipeline: f.Pipeline, Claims: claims}}}
		shard := shardhost.Shard{Pipeline: "p", Role: "count", State: func() *state.State { return s }}
		if got := newWindowInputTracker(shard, plan.New((*pipefile.File)(f), plan.RunMode{}), false).currentInputs().Partitions; len(got) != 1 || got[0].Done != emitted {
			t.Errorf("the dedupe is done: %v; the window sees %+v", emitted, got)
		}
	}
}
