package aggregate

import "weir/internal/step/jq"

// Reads returns what the filters need of a line. One that gives the line itself needs all of it.
func (a *Aggregate) Reads() jq.Reads {
	if reads := a.program.Reads(); !reads.Passes {
		return reads
	}
	return jq.Reads{}
}
