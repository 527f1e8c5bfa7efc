package systemtest

import (
	"os"
	"slices"
	"strings"
)

// This file has the part of TestSituations that counts the calls of a role with `remember`, which caches its responses.

// maxUncachedCalls is how many calls the role's two nodes may have made whose responses are not yet stored.
const maxUncachedCalls = 2 * (1 + 64)

// cachingRole returns a role with `remember` that logs its calls, for every third seed if it has a data directory. It
// consumes no random numbers, so the seed's other choices are unaffected.
func (s *faultScenario) cachingRole() []modelOp {
	if !s.dataDir || s.seed%3 != 0 {
		return nil
	}
	code := `open F, ">>", "` + s.path("calls.log") + `"; print F "$n\n"; close F; print`
	return []modelOp{{name: "ask", variants: []string{perlRole("line", code) + ", procs: 1, remember: true"}}}
}

// checkRepeatedCalls fails if more calls were repeated than can have been in flight when runs ended abruptly.
func (s *faultScenario) checkRepeatedCalls() {
	if strings.Contains(s.script.String(), "rm -rf data") { // Starting over has deleted the cache.
		return
	}
	abruptEnds := 0
	for _, i := range slices.Concat(s.rounds...) {
		if i != signalled && i != badLine {
			abruptEnds++
		}
	}
	text, _ := os.ReadFile(s.path("calls.log")) // Only some scenarios have this file.
	calls := slices.Sorted(strings.Lines(string(text)))
	if repeated := len(calls) - len(slices.Compact(calls)); repeated > abruptEnds*maxUncachedCalls {
		s.t.Fatalf("%d of %d calls were repeated, after %d abrupt ends", repeated, len(calls), abruptEnds)
	}
}
