package taps

import (
	"testing"

	"weir/consensus/state"
	"weir/node/api"
	"weir/stream"
)

func TestFileCountsDeductRecountedFiles(t *testing.T) {
	for name, tc := range map[string]struct {
		done bool // the read on this node reached the end
		now  state.Claim
		want api.Files
	}{
		"not moved":                   {false, state.Claim{Gen: 1, Number: 5}, api.Files{New: 3}},
		"another generation":          {true, state.Claim{Gen: 2, Number: 6}, api.Files{New: 3}},
		"moved":                       {false, state.Claim{Gen: 1, Number: 6}, api.Files{New: 2, Passed: 1}},
		"moved, and done elsewhere":   {false, state.Claim{Gen: 1, Number: 6, Done: true}, api.Files{New: 2, Passed: 1}},
		"moved before done is logged": {true, state.Claim{Gen: 1, Number: 6}, api.Files{New: 2, Passed: 1}},
		"moved after done is logged":  {true, state.Claim{Gen: 1, Number: 6, Done: true}, api.Files{New: 3}},
	} {
		f := fileCountCorrector{lastClaim: state.Claim{Gen: 1, Number: 5}, lastDone: tc.done, openFiles: stream.Input{New: 1}}
		f.observeClaim(tc.now)
		f.observeClaim(tc.now)
		if got := f.correctedCounts(stream.Input{Files: 3, New: 3}); got != tc.want {
			t.Errorf("%s: %+v, want %+v", name, got, tc.want)
		}
	}
}
