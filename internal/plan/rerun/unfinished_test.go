package rerun

import (
	"maps"
	"slices"
	"testing"

	"weir/internal/pipefile"
	"weir/internal/plan"
)

const forkedPipeline = `
pipeline: p
graph: |
  in -> once -> pick -> sum -> out
  pick -> work -> copy
roles:
  in: {tap: stdin}
  once: {dedupe: {key: .id}}
  pick: {jq: .}
  sum: {aggregate: {into: {n: count}}}
  work: {exec: [cat]}
  out: {sink: discard}
  copy: {sink: discard}
`

func forkedPlan(t *testing.T, target plan.ExecutionTarget) *plan.Plan {
	t.Helper()
	f, err := pipefile.Parse("p.yaml", []byte(forkedPipeline), nil, plan.Resolve)
	if err != nil {
		t.Fatal(err)
	}
	return plan.New(f, plan.RunMode{Place: target, DataDir: true})
}

// Release 0.4.0 stored these hashes. If they changed, an unfinished run could not continue after an upgrade.
func TestLegacyHashesAreStable(t *testing.T) {
	const (
		wantIDHash     = "19ad0b298488652f7c3ffa1df069cef7217cfcce6f414f4ee1398db948f8bd01"
		wantTotalsHash = "95551f4500fb84ad21258ac1f637e2d41694680f5ce92f6af439667b043509a0"
	)
	wantUpstreamHashes := map[string]string{
		"copy":      "65f25dac86ee1c7b011fc2834be9311eed9709b876cdf31e5a8ac6c232e8f645",
		"once":      "ccb4ccea2f857ef8bcb628c8c3328650b0bdf6b83359a3230583ce3185fa2b46",
		"out":       "4af1e314825b1811495bdf78619b19ff7fc82a42a51a70d04964a16f893a5c79",
		"sum-total": "1bd66fa297212c85da59afbb8dd4fe1ba044ee4e8865c7618d489440c8d01990",
	}
	for _, target := range []plan.ExecutionTarget{plan.SingleNode, plan.LocalProcesses} {
		if idHash, totalsHash, upstreamHashes := LegacyHashes(forkedPlan(t, target)); idHash != wantIDHash || totalsHash != wantTotalsHash || !maps.Equal(upstreamHashes, wantUpstreamHashes) {
			t.Errorf("place %d: flow %s, sums %s, ways %v", target, idHash, totalsHash, upstreamHashes)
		}
	}
}

func TestRepeatedLinesEndAtTotals(t *testing.T) {
	p := forkedPlan(t, plan.SingleNode)
	if got := repeatingTaps(p); !slices.Equal(got, []string{"in"}) {
		t.Errorf("the repeaters are %q, want in", got)
	}
	if got := downstreamUntilTotals(p, "in"); !slices.Contains(got, "copy") || slices.Contains(got, "out") {
		t.Errorf("the lines reach %q, want copy and not out", got)
	}
}
