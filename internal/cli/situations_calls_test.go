package cli

import (
	"os"
	"slices"
	"strings"
)

// This file has the part of TestSituations that counts the calls of a role with remember.

// askedAtOnce is how many lines the two nodes of that role may have between a call and the store.
const askedAtOnce = 2 * (1 + 64)

// asking returns a role with remember that notes its calls, for each third seed with a data directory. It draws nothing, so that
// the seeds keep their other choices.
func (s *situation) asking() []operation {
	if !s.dataDir || s.seed%3 != 0 {
		return nil
	}
	code := `open F, ">>", "` + s.path("calls.log") + `"; print F "$n\n"; close F; print`
	return []operation{{name: "ask", forms: []string{perlRole("line", code) + ", procs: 1, remember: true"}}}
}

// checkCalls fails if more lines were asked again than the abrupt ends of runs can have had in flight.
func (s *situation) checkCalls() {
	if strings.Contains(s.script.String(), "rm -rf data") { // A remedy has removed the answers.
		return
	}
	abruptEnds := 0
	for _, i := range slices.Concat(s.rounds...) {
		if i != signalled && i != badLine {
			abruptEnds++
		}
	}
	text, _ := os.ReadFile(s.path("calls.log")) // Only some situations have it.
	calls := slices.Sorted(strings.Lines(string(text)))
	if repeated := len(calls) - len(slices.Compact(calls)); repeated > abruptEnds*askedAtOnce {
		s.t.Fatalf("%d of %d calls were repeated, after %d abrupt ends", repeated, len(calls), abruptEnds)
	}
}
