package sim

import (
	"fmt"
	"strings"

	"weir/sim/internal/timeline"
)

// Split returns the scenario's text in two parts, without comments: a line for each fault, with its newline, and all
// other lines. An "every" statement becomes one fault for each repetition. Leaving out a fault does not change the
// random choices of the others.
//
// Expectations and plain "add" steps count as setup, because a run without them could fail for another reason.
func (s *Scenario) Split() (setup string, faults []string) {
	isFault := make(map[int]bool) // by line number
	for _, st := range s.steps {
		isPlainAdd := st.action.verb == verbAdd && st.action.gateway == ""
		if st.action.verb != verbExpect && !isPlainAdd {
			isFault[st.line] = true
			faults = append(faults, fmt.Sprintf("at %s %s\n", timeline.FormatDuration(st.at), st.text))
		}
	}
	var b strings.Builder
	for i, line := range strings.Split(s.text, "\n") {
		line, _, _ = strings.Cut(line, "#")
		if line = strings.TrimSpace(line); line != "" && !isFault[i+1] {
			b.WriteString(line + "\n")
		}
	}
	return b.String(), faults
}
