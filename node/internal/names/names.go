// Package names looks up pipelines, roles, edges and nodes by the names that users type. If a name is unknown, the
// error suggests a similar one. All errors have the type *api.Error.
package names

import (
	"fmt"
	"slices"
	"strings"

	"weir/consensus/state"
	"weir/internal/base/spellcheck"
	"weir/node/api"
	"weir/topology"
)

// maxListedEdges limits how many edges an error message lists.
const maxListedEdges = 12

// Check returns an error unless name, given as "pipeline" or "pipeline/role", exists in the cluster state s.
func Check(s *state.State, name string) error {
	var names []string
	for _, p := range s.Pipelines {
		names = append(names, p.Name)
		for _, r := range p.Roles {
			names = append(names, p.Name+"/"+r.Name)
		}
	}
	if slices.Contains(names, name) {
		return nil
	}
	pipeline, role, _ := strings.Cut(name, "/")
	text := "there is no pipeline " + pipeline
	if _, known := s.Pipeline(pipeline); known {
		text = fmt.Sprintf("pipeline %s has no role %s", pipeline, role)
	}
	// Suggest the name with the most similar spelling. But if name is a role without its pipeline, suggest the full name.
	suggestion := spellcheck.Nearest(name, names)
	if i := slices.IndexFunc(names, func(known string) bool { return strings.HasSuffix(known, "/"+name) }); i >= 0 {
		suggestion = names[i]
	}
	switch {
	case len(names) == 0:
		text += ", and the cluster has none"
	case suggestion != "":
		text += ": did you mean " + suggestion + "?"
	}
	return api.NotFound.Errorf("%s", text)
}

// Pipeline returns an error unless s has a pipeline with that name.
func Pipeline(s *state.State, name string) error {
	if strings.Contains(name, "/") {
		return api.Invalid.Errorf("%.100s is not a valid pipeline name: weir status lists them", name)
	}
	return Check(s, name)
}

// Role looks up a role given as "role" or "pipeline/role", and returns its name without the pipeline.
func Role(s *state.State, name string) (role string, err error) {
	if _, role, qualified := strings.Cut(name, "/"); qualified {
		return role, Check(s, name)
	}
	for _, p := range s.Pipelines {
		if _, has := p.WithDraining().Role(name); has {
			return name, nil
		}
	}
	return "", api.NotFound.Errorf("there is no role %s", name)
}

// NoNode returns the error for a node name that is not in the roster. The message suggests a similar name, or lists the
// known ones. Those are the nodes of the roster, plus any that the caller passes in others.
func NoNode(s *state.State, name string, others ...topology.NodeID) error {
	var names []string
	for _, id := range others {
		names = append(names, string(id))
	}
	for _, node := range s.Roster {
		names = append(names, string(node.ID))
	}
	slices.Sort(names)
	names = slices.Compact(names)
	text := fmt.Sprintf("there is no node %s", name)
	switch suggestion := spellcheck.Nearest(name, names); {
	case s.HasLeft(topology.NodeID(name), 0): // boot number 0 matches any incarnation
		text = fmt.Sprintf("node %s has left or is leaving", name)
	case suggestion != "":
		text += ": did you mean " + suggestion + "?"
	default:
		text += "; choose from: " + strings.Join(names, ", ")
	}
	return api.NotFound.Errorf("%s", text)
}

// At identifies an edge and the pipeline that it belongs to.
type At struct {
	Pipeline string        `json:"pipeline"`
	Edge     topology.Edge `json:"edge"`
}

// Edge looks up the edge "from -> to", for a user who wants to peek at its records. from is "role" or "role.port", and
// may be prefixed with "pipeline/". to is "role".
func Edge(s *state.State, from, to string) (At, error) {
	pipeline, source, qualified := strings.Cut(from, "/")
	if !qualified {
		pipeline, source = "", from
	}
	to = strings.TrimPrefix(to, pipeline+"/")
	var found []At
	var all []string
	for _, p := range s.Pipelines {
		if qualified && p.Name != pipeline {
			continue
		}
		for _, e := range p.WithDraining().Graph.Edges {
			all = append(all, p.Name+"/"+e.String())
			if r, _ := p.Role(e.From); e.Source() == source && e.To == to {
				// r.Put marks a tap that gets its records from the command "weir put". No node runs such a tap, so there is no node
				// on which to observe the edge. api.Misplaced (HTTP 409) is the error for a request that does not fit the pipeline.
				if r.Put {
					return At{}, api.Misplaced.Errorf(
						"role %s runs on no node, since it takes its records from weir put: peek at an edge after it", e.From)
				}
				found = append(found, At{p.Name, e})
			}
		}
	}
	switch {
	case len(found) == 1:
		return found[0], nil
	case len(found) > 1:
		return At{}, api.Misplaced.Errorf("several pipelines have an edge %s -> %s: use PIPELINE/%s", from, to, from)
	case len(all) == 0:
		return At{}, api.NotFound.Errorf("there is no edge %s -> %s, and the cluster has none", from, to)
	}
	if len(all) > maxListedEdges {
		all = append(all[:maxListedEdges], "…")
	}
	return At{}, api.NotFound.Errorf("there is no edge %s -> %s; choose from: %s", from, to, strings.Join(all, ", "))
}
