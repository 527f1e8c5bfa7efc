package cli

import (
	"fmt"
	"io"

	"weir/internal/plan"
	"weir/node/api"
)

// writeFewSlices adds to a run's summary the functions that have had fewer slices of `records: table` than processes.
func writeFewSlices(w io.Writer, p *plan.Plan, status api.Status, pipeline string) {
	for _, name := range p.File().Pipeline.Graph.Roles() {
		if !p.CallsFunctionOnSlices(name) {
			continue
		}
		var slices, processes uint64
		for _, e := range status.Edges {
			if e.Pipeline == pipeline && e.To == name {
				slices += e.RecordsTotal
			}
		}
		for _, r := range status.Roles {
			if r.Pipeline == pipeline && r.Role == name {
				processes += uint64(r.Handlers)
			}
		}
		if slices > 0 && slices < processes {
			fmt.Fprintf(w, "  idle   role %s had %s for %s processes: to use them all, lower rows on the tap\n",
				name, formatPlural(slices, "slice"), formatCount(processes))
		}
	}
}
