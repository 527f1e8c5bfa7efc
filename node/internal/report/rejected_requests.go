package report

import (
	"fmt"
	"maps"
	"net/http"
	"slices"

	"weir/node/api"
)

// rejectedRequests totals what the HTTP taps of a pipeline have rejected on all nodes, sorted by role and status.
func (v Survey) rejectedRequests(pipeline string) (totals []api.RejectedRequests) {
	byRole := make(map[string]map[int]uint64)
	for _, r := range v.roleReports(pipeline) {
		for status, n := range r.RejectedRequests {
			if byRole[r.Role] == nil {
				byRole[r.Role] = make(map[int]uint64)
			}
			byRole[r.Role][status] += n
		}
	}
	for _, role := range slices.Sorted(maps.Keys(byRole)) {
		for _, status := range slices.Sorted(maps.Keys(byRole[role])) {
			n := byRole[role][status]
			text := fmt.Sprintf("rejected %d of its requests with status %d (%s)", n, status, http.StatusText(status))
			totals = append(totals, api.RejectedRequests{Role: role, Status: status, Requests: n, Text: text})
		}
	}
	return totals
}
