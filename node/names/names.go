// Package names, which programs that use weir do not need, looks up pipelines, roles, edges and nodes by the names that people type. If a
// name is unknown, the error suggests one that is similar. All errors are *api.Error.
package names

import (
	"fmt"
	"slices"
	"strings"

	"weir/consensus"
	"weir/node/api"
	"weir/node/spec"
	"weir/topology"
)

// edgesShown is the most edges that an error lists.
const edgesShown = 12

// Check returns an error unless name is "pipeline" or "pipeline/role", and the State has both.
func Check(s *consensus.State, name string) error {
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
	near := spec.Nearest(name, names)
	if i := slices.IndexFunc(names, func(known string) bool { return strings.HasSuffix(known, "/"+name) }); i >= 0 {
		near = names[i]
	}
	switch {
	case len(names) == 0:
		text += ", nor any other"
	case near != "":
		text += ": did you mean " + near + "?"
	}
	return api.NotFound.Errorf("%s", text)
}

// Pipeline returns an error unless the State has a pipeline of that name.
func Pipeline(s *consensus.State, name string) error {
	if strings.Contains(name, "/") {
		return api.Invalid.Errorf("%.100s is no name of a pipeline: weir status lists them", name)
	}
	return Check(s, name)
}

// Role finds a role by "role" or "pipeline/role", and returns its name without the pipeline.
func Role(s *consensus.State, name string) (role string, err error) {
	if _, role, named := strings.Cut(name, "/"); named {
		return role, Check(s, name)
	}
	for _, p := range s.Pipelines {
		if _, has := p.Whole().Role(name); has {
			return name, nil
		}
	}
	return "", api.NotFound.Errorf("there is no role %s", name)
}

// NoNode returns the error for an unknown node. It suggests names from the roster and from others.
func NoNode(s *consensus.State, name string, others ...topology.NodeID) error {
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
	switch near := spec.Nearest(name, names); {
	case s.HasLeft(topology.NodeID(name), 0):
		text = fmt.Sprintf("node %s has left, or does so now", name)
	case near != "":
		text += ": did you mean " + near + "?"
	default:
		text += "; these are: " + strings.Join(names, ", ")
	}
	return api.NotFound.Errorf("%s", text)
}

// At names an edge of a pipeline.
type At struct {
	Pipeline string        `json:"pipeline"`
	Edge     topology.Edge `json:"edge"`
}

// Edge finds an edge by its ends, as a graph names them: "role" or "role.port", and "role". The first may begin with
// "pipeline/".
func Edge(s *consensus.State, from, to string) (At, error) {
	pipeline, source, named := strings.Cut(from, "/")
	if !named {
		pipeline, source = "", from
	}
	to = strings.TrimPrefix(to, pipeline+"/")
	var found []At
	var all []string
	for _, p := range s.Pipelines {
		if named && p.Name != pipeline {
			continue
		}
		for _, e := range p.Whole().Graph.Edges {
			all = append(all, p.Name+"/"+e.String())
			if r, _ := p.Role(e.From); e.Source() == source && e.To == to {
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
		return At{}, api.Misplaced.Errorf("several pipelines have an edge %s -> %s: say PIPELINE/%s", from, to, from)
	case len(all) == 0:
		return At{}, api.NotFound.Errorf("there is no edge %s -> %s, nor any other", from, to)
	}
	if len(all) > edgesShown {
		all = append(all[:edgesShown], "…")
	}
	return At{}, api.NotFound.Errorf("there is no edge %s -> %s; these are: %s", from, to, strings.Join(all, ", "))
}
