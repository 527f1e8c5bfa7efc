package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"weir/consensus"
	"weir/node/api"
	"weir/topology"
)

// InputEnded reports whether a role has got all that it ever will: every role before it that begins records has ended, and each of
// its records is acked.
func (v Survey) InputEnded(s *consensus.State, p consensus.Pipeline, role string) bool {
	ends := 0
	for _, name := range p.Upstream(role) {
		r, _ := p.Whole().Role(name)
		if !r.Kind.Reads() {
			continue
		}
		if !v.ended(s, p, r) {
			return false
		}
		ends++
	}
	return ends > 0
}

// ended reports whether a role that begins records has ended, on all nodes.
func (v Survey) ended(s *consensus.State, p consensus.Pipeline, r topology.Role) bool {
	if p.Schedule.Reads() && p.Runs.Running() && !v.joined(s, p, r) {
		return false
	}
	claims := 0
	for _, c := range p.Claims {
		if c.Role == r.Name {
			claims++
			if !c.Done && !v.abandoned(p, c) {
				return false
			}
		}
	}
	if claims < cmp.Or(len(p.ShardsOf(r.Name)), r.Nodes) { // a node of a whole role has yet to come
		return false
	}
	known := claims > 0 || slices.ContainsFunc(p.Retired.Claims, func(c consensus.Claim) bool { return c.Role == r.Name && c.Done })
	for id, node := range v.Last {
		i := slices.IndexFunc(node.Roles, func(o Role) bool { return !o.Past && o.Pipeline == p.Name && o.Role == r.Name })
		switch _, there := s.Node(id); {
		case i < 0:
		case node.Roles[i].Done:
			known = true
		case there:
			return false
		}
	}
	for _, n := range s.Roster { // one that does not answer may have more
		if p.Whole().ServedBy(n, r.Name) && !v.Answered[n.ID] {
			return false
		}
	}
	return known
}

// gathering says how much input the whole roles have, and when their programs run; "" where all have ended.
func (v Survey) gathering(p consensus.Pipeline) string {
	bytes, when := make(map[string]int64), make(map[string]string) // by role
	for _, r := range v.rolesOf(p.Name) {
		if r.Gathers != "" && !r.Past && !r.Done {
			bytes[r.Role] += r.Gathered
			when[r.Role] = max(when[r.Role], r.Gathers)
		}
	}
	var whole []string
	for _, role := range p.Roles {
		if runs := when[role.Name]; runs != "" {
			whole = append(whole, fmt.Sprintf("role %s has %s of input, and %s", role.Name, api.Size(bytes[role.Name]), runs))
		}
	}
	return strings.Join(whole, "; ")
}

// buffering names the sinks whose records wait for their object to be closed; "" means none.
func (v Survey) buffering(p consensus.Pipeline) string {
	buffered := make(map[string]uint64) // by role
	for _, r := range v.rolesOf(p.Name) {
		if !r.Past {
			buffered[r.Role] += r.Buffered
		}
	}
	var sinks []string
	for _, role := range p.Roles {
		if records := buffered[role.Name]; records > 0 {
			sinks = append(sinks, fmt.Sprintf("role %s has %s in an open object, and acks when that is closed", role.Name, api.Plural(records, "record")))
		}
	}
	return strings.Join(sinks, "; ")
}
