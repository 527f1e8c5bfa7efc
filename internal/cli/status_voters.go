package cli

import (
	"fmt"
	"strings"

	"weir/internal/base/terminal"
	"weir/node/api"
)

// writeHandover says why the last leader handed over, if it worked badly.
func writeHandover(b *strings.Builder, elections []api.Election) {
	if n := len(elections); n > 0 && elections[n-1].Reason != "" {
		fmt.Fprintln(b, terminal.Sanitize(elections[n-1].Reason))
	}
}

// writeRisks names each machine and zone that the cluster cannot do without.
func writeRisks(b *strings.Builder, risks []api.Risk) {
	for _, r := range risks {
		place := "machine " + r.Machine
		if r.Zone != "" {
			place = "zone " + r.Zone
		}
		stops := r.Roles
		if r.Quorum {
			stops = append([]string{"the quorum"}, stops...)
		}
		fmt.Fprintf(b, "losing %s would stop %s\n", terminal.Sanitize(place), strings.Join(stops, ", "))
	}
}
