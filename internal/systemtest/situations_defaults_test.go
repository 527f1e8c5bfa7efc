package systemtest

import (
	"fmt"
	"strings"
)

// This file lets fault scenarios of TestSituations leave out the keys that the plan adds by itself. The model stays the same, so
// a missing default shows as a wrong result.

// reliesOnDefaults is true for half of the seeds, on the slow and the quick path. It consumes no random numbers.
func (s *faultScenario) reliesOnDefaults() bool { return s.seed%4 >= 2 }

// useCSVByName returns the tap and the sink without their key csv. Such a tap needs a next role that multiplies its column n.
func (s *faultScenario) useCSVByName(in, out string) (string, string) {
	if strings.Contains(in, "in.txt, csv:") {
		s.sh("ln -s in.txt in.csv")
		in = "{tap: {file: in.csv}}"
		s.csvOps = []modelOp{{name: "number-column", variants: []string{`jq: '{n: (.n * 1), pad}'`}}}
	}
	return in, strings.Replace(out, "out.csv, csv: true", "out.csv", 1)
}

// useWholeModeByTool replaces the key mode of sumOp's program by a tool that needs all lines.
func useWholeModeByTool(file string) string {
	script := "sort | perl -ne '" + perlPrologue + sumCode + "'"
	return strings.Replace(file, perlRole("whole", sumCode), fmt.Sprintf("deadline: 1h, sh: %q", script), 1)
}
