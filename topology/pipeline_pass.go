package topology

import (
	"strconv"
	"strings"
)

// passSeparator separates a pipeline's base name from the number of a run (see PassName). No other name contains it.
const passSeparator = "~"

// PassName returns the name under which one run of a pipeline is known to the cluster, such as "etl~7". The number
// distinguishes the runs, and is at least 2.
//
// In this file, a pass is not a scan over files, but one run of a pipeline by a CLI command that has a data directory.
// Release 0.3.0 uses the same names when it runs a pipeline again. The cluster treats each pass as a separate pipeline,
// so that no link of one pass leads into another. However, every pass has the roles of the first pass, and its records
// have the same IDs.
func PassName(pipeline string, number int) string {
	return FirstPass(pipeline) + passSeparator + strconv.Itoa(number)
}

// FirstPass returns a pipeline's base name, which is also the name of its first pass. It strips the suffix that
// PassName adds, and returns any other name unchanged.
func FirstPass(pipeline string) string {
	first, _, _ := strings.Cut(pipeline, passSeparator)
	return first
}

// validateName checks that the pipeline's name is valid. The suffix of PassName is allowed only if a CLI command runs
// the pipeline, in which case Owner is that command's node.
func (p Pipeline) validateName() error {
	first, number, _ := strings.Cut(p.Name, passSeparator)
	if _, err := strconv.ParseUint(number, 10, 8); err != nil || p.Owner == "" || len(p.Name) > maxNameBytes {
		return CheckName(p.Name)
	}
	return CheckName(first)
}
