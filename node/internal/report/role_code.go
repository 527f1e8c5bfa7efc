package report

import (
	"fmt"
	"slices"
	"strings"

	"weir/consensus/state"
	"weir/node/api"
)

// roleCode returns the versions of the code of each role that runs a program, in graph order. Only the nodes in the roster count.
func (v Survey) roleCode(s *state.State, p state.Pipeline) (all []api.RoleCode) {
	byRole := make(map[string][]api.CodeVersion)
	for id, r := range v.roleReports(p.Name) {
		if _, inRoster := s.Node(id); !inRoster || r.Past || r.Code == "" {
			continue
		}
		versions := byRole[r.Role]
		i := slices.IndexFunc(versions, func(c api.CodeVersion) bool { return c.Version == r.Code })
		if i < 0 {
			i, versions = len(versions), append(versions, api.CodeVersion{Version: r.Code})
		}
		versions[i].Nodes = append(versions[i].Nodes, string(id))
		byRole[r.Role] = versions
	}
	for _, role := range p.Graph.Roles() {
		if versions := byRole[role]; versions != nil {
			all = append(all, api.RoleCode{Role: role, Versions: versions, Text: describeCodeMismatch(role, versions)})
		}
	}
	return all
}

// describeCodeMismatch returns "" if there is only one version.
func describeCodeMismatch(role string, versions []api.CodeVersion) string {
	if len(versions) == 1 {
		return ""
	}
	var parts []string
	for _, c := range versions {
		parts = append(parts, c.Version+" on "+strings.Join(c.Nodes, ", "))
	}
	isShipped := func(c api.CodeVersion) bool { return strings.HasPrefix(c.Version, api.ShippedCodePrefix) }
	if len(versions) == 2 && isShipped(versions[0]) != isShipped(versions[1]) {
		return fmt.Sprintf("role %s runs shipped code and a node's own, which weir plan compares: %s", role, strings.Join(parts, "; "))
	}
	return fmt.Sprintf("role %s runs different code on its nodes: %s", role, strings.Join(parts, "; "))
}
