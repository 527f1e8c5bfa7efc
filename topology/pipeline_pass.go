package topology

import (
	"strconv"
	"strings"
)

// passSeparator separates a pipeline's base name from the number of a pass, as in "etl~7". A pass is here one of several
// runs of the same pipeline by a CLI command with a data directory. No other name contains the separator.
const passSeparator = "~"

// PassName returns the name under which one pass of a pipeline is known to the cluster, such as "etl~7". The number
// distinguishes the passes. It is at least 2, because the base name stands for the first pass.
//
// The cluster treats each pass as a separate pipeline, so that no link of one pass leads into another. Roles and record
// IDs use the base name, however. A node that serves a role therefore serves it in every pass, and a record has the same
// ID in every pass.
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
// the pipeline. p.Owner is then the node that the command has started, and is otherwise empty.
func (p Pipeline) validateName() error {
	first, number, _ := strings.Cut(p.Name, passSeparator)
	if _, err := strconv.ParseUint(number, 10, 8); err != nil || p.Owner == "" || len(p.Name) > maxNameBytes {
		return CheckName(p.Name)
	}
	return CheckName(first)
}
