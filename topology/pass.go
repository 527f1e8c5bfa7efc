package topology

import (
	"strconv"
	"strings"
)

// A caller of release 0.3.0 may run its pipeline again from its start, as a further pass. That is a pipeline of its own, so that no link of one pass
// leads into another. But it has the roles of the first pass, and its records have the same IDs.

// passMark stands between the name of the first pass and the number of a later one. No other name has it.
const passMark = "~"

// PassName returns the name of the pass with that number, from 2.
func PassName(pipeline string, number int) string {
	return FirstPass(pipeline) + passMark + strconv.Itoa(number)
}

// FirstPass returns the name of the first pass of a pipeline. That is its own name, unless PassName has made it.
func FirstPass(pipeline string) string {
	first, _, _ := strings.Cut(pipeline, passMark)
	return first
}

// checkName is CheckName for the name of a pipeline, which may be that of a later pass.
func (p Pipeline) checkName() error {
	first, number, _ := strings.Cut(p.Name, passMark)
	if _, err := strconv.ParseUint(number, 10, 8); err != nil || p.Owner == "" || len(p.Name) > nameBytesMax {
		return CheckName(p.Name)
	}
	return CheckName(first)
}
