package cli

import (
	"fmt"
	"strings"

	"weir/internal/base/terminal"
	"weir/node/api"
)

// writeStepDownReason adds a line to "weir status" if the previous Raft leader stepped down because it was unhealthy.
// elections lists the changes of leader, oldest first, and only such a change has a Reason.
func writeStepDownReason(b *strings.Builder, elections []api.Election) {
	if n := len(elections); n > 0 && elections[n-1].Reason != "" {
		fmt.Fprintln(b, terminal.Sanitize(elections[n-1].Reason))
	}
}

// writeFailureRisks adds a line to "weir status" for each single point of failure: a machine or zone whose loss would
// stop a role or break the quorum.
func writeFailureRisks(b *strings.Builder, risks []api.Risk) {
	for _, r := range risks {
		if len(r.Voters) > 0 {
			writeVoterPathRisk(b, r)
			continue
		}
		domain := "machine " + r.Machine
		if r.Zone != "" {
			domain = "zone " + r.Zone
		}
		affected := r.Roles
		if r.Quorum { // The voters outside this machine or zone are not a majority.
			affected = append([]string{"the quorum"}, affected...)
		}
		fmt.Fprintf(b, "losing %s would stop %s\n", terminal.Sanitize(domain), strings.Join(affected, ", "))
	}
}
