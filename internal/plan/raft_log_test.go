package plan_test

import (
	"testing"

	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/plan/rerun"
	"weir/internal/step/window"
)

func TestDecisionsFollowGraphInRaftLog(t *testing.T) {
	parse := func(text string) *plan.Plan {
		f, err := pipefile.Parse("weir.yaml", []byte("pipeline: p\n"+text), nil, plan.Resolve)
		if err != nil {
			t.Fatal(err)
		}
		return plan.New(f, plan.RunMode{DataDir: true})
	}
	old := parse(`
graph: batch -> once -> out; logs -> out
roles:
  batch: {tap: {file: in}}
  logs:  {tap: {glob: '*.log', follow: true}}
  once:  {dedupe: {key: .id}}
  out:   {sink: discard}
`)
	applied := parse(`
graph: batch, drops -> once -> count -> out; logs -> count
roles:
  batch: {tap: {file: in}}
  drops: {tap: {glob: '*.csv', watch: true}}
  logs:  {tap: {glob: '*.log', follow: true}}
  once:  {dedupe: {key: .id}}
  count: {aggregate: {window: {size: 1m, time: .t}, into: {n: count}}}
  out:   {sink: discard}
`)
	before, after := old.Pipeline(), applied.Pipeline()
	after.PlanFingerprint = rerun.FingerprintOf(applied).Encode()
	if got := old.LoggedFeeds(after, "once")["drops"].Kind; got != window.KindWatched {
		t.Errorf("the new tap has the kind %d, want Watched", got)
	}
	if old.LoggedKeysExpire(before, "once") || !old.LoggedKeysExpire(after, "once") {
		t.Error("the keys of the dedupe must expire only behind the endless tap")
	}
	if old.LoggedHoldsAcks(before, "once") || !old.LoggedHoldsAcks(after, "once") {
		t.Error("the dedupe must hold acks only before the window")
	}
	if !old.WithLoggedStatefulSteps(after, "logs").TapConfig("logs", plan.Lines).ListsFiles {
		t.Error("the glob does not list its files for the new window")
	}
	for role, changes := range map[string]bool{"batch": false, "logs": true, "once": true} {
		if got := old.StartupDependencies(before, role) != old.StartupDependencies(after, role); got != changes {
			t.Errorf("role %s starts again: %v, want %v", role, got, changes)
		}
	}
}
