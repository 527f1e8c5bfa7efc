package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"weir/consensus/state"
	"weir/node/api"
)

// publicReason returns the form of status.Reason for clients without a token. It names roles, nodes and kinds of
// failure, and quotes no error. unreachable is as in Survey.Pipeline.
func (v Survey) publicReason(s *state.State, p state.Pipeline, status api.Pipeline, unreachable []string) string {
	switch {
	case status.Reason == "", status.State == "paused":
		return status.Reason
	case p.Failed != nil:
		subject := "it"
		if p.Failed.Role != "" {
			subject = "role " + p.Failed.Role
		}
		return fmt.Sprintf("%s has failed with exit code %d: %s", subject, p.Failed.ExitCode, api.Withheld)
	}
	var failures []string
	for _, n := range s.Roster {
		for _, r := range v.Last[n.ID].Roles {
			if r.Pipeline == p.Name && !r.Past && (r.Waits != "" || r.DeadWaits != "") {
				failures = append(failures, fmt.Sprintf("role %s on %s tries again: %s", r.Role, n.ID, api.Withheld))
			}
		}
	}
	for _, r := range slices.Concat(v.notRunningReasons(s, p.Pipeline), v.startFailures(s, p)) {
		r.reason = api.Withheld
		if !slices.Contains(failures, r.String()) {
			failures = append(failures, r.String())
		}
	}
	if unserved := Unserved(s, p.Pipeline); len(unserved) > 0 {
		failures = append(failures, "no node serves "+strings.Join(unserved, ", "))
	}
	return cmp.Or(strings.Join(slices.Concat(failures, describeUnread(s, p), unreachable), "; "),
		v.describeLongWrites(s, p.Name), v.describeLoading(p), v.describeRateLimited(p), v.describeCollecting(p), v.describeBuffering(p))
}
