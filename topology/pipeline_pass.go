package topology

import (
	"strconv"
	"strings"
)

// passSeparator separates the name of a pipeline's first pass from the number of a later pass. No other name
// contains it.
const passSeparator = "~"

// PassName returns the pipeline name for the pass with the given number, which starts at 2.
//
// A pass is one run of a pipeline by a CLI command that has a data directory. A rerun by release 0.3.0 is a pass
// too. Each pass is a separate pipeline, so that no link of one pass leads into another. However, every pass has
// the roles of the first pass, and its records have the same IDs.
func PassName(pipeline string, number int) string {
	return FirstPass(pipeline) + passSeparator + strconv.Itoa(number)
}

// FirstPass returns the name of a pipeline's first pass. It strips the suffix that PassName adds, and returns any
// other name unchanged.
func FirstPass(pipeline string) string {
	first, _, _ := strings.Cut(pipeline, passSeparator)
	return first
}

// validateName applies CheckName to the pipeline's name. It also accepts a pass suffix if the pipeline has an
// Owner.
func (p Pipeline) validateName() error {
	first, number, _ := strings.Cut(p.Name, passSeparator)
	if _, err := strconv.ParseUint(number, 10, 8); err != nil || p.Owner == "" || len(p.Name) > maxNameBytes {
		return CheckName(p.Name)
	}
	return CheckName(first)
}
