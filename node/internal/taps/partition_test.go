package taps

import (
	"testing"

	"weir/consensus/state"
	"weir/stream/wire"
)

func TestRestoredGenerationKeepsItsFirstPosition(t *testing.T) {
	var part partitionState
	for _, step := range []struct {
		name  string
		claim state.Claim
		want  string
	}{
		{"the log has the first position", state.Claim{Gen: 7, Position: []byte("first")}, "first"},
		{"a recovered log has only the generation", state.Claim{Gen: 7}, "first"},
		{"records are acked", state.Claim{Gen: 7, Next: 3, Position: []byte("third")}, "third"},
		{"another generation", state.Claim{Gen: 8}, ""},
	} {
		if got := part.resumePoint(step.claim, wire.LowWater{}); string(got.Position) != step.want || got.Gen != step.claim.Gen {
			t.Errorf("%s: it resumes at %+v, want %q", step.name, got, step.want)
		}
	}
}
