package why

import (
	"fmt"
	"slices"
	"strings"

	"weir/node/api"
)

// withInterpreted names the parts of a step's filters that are not compiled, if the limit is the time that this step computes.
func (p *pipeline) withInterpreted(limit api.Limit) api.Limit {
	r, ok := find(p.roles, func(r *role) bool { return r.Name == limit.Role })
	if !ok || !slices.Contains([]api.Cause{api.CauseCPU, api.CauseFewHandlers, api.CauseSlowProgram}, limit.Cause) {
		return limit
	}
	if at, ok := find(r.parts, func(at part) bool { return len(at.after.Interpreted) > 0 }); ok {
		limit.Text += fmt.Sprintf(" Its filter interprets `%s`, which is slower than compiled jq.", strings.Join(at.after.Interpreted, "` and `"))
	}
	return limit
}
