package topology

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
)

// Builder constructs a Graph in Go code, as an alternative to parsing its text form:
//
//	New().From("parser").To("facebook", "twitter").To("merger").To("db").Graph()
//
// A name passed to From may include a port, which is a named output of a role: From("parser.err"). Errors are
// deferred until Graph is called, so that calls can be chained.
type Builder struct {
	graph          Graph
	addedEdges     map[Edge]bool // to detect duplicates
	nextEdgeStarts []outputPort  // where the edges of the next To call start
	err            error         // the first error, which Graph returns
}

// outputPort identifies one output of a role. An empty port is the role's default output.
type outputPort struct{ role, port string }

// New returns a Builder for an empty graph.
func New() *Builder { return &Builder{addedEdges: make(map[Edge]bool)} }

// From sets the roles or ports at which the edges of the next To call start.
func (b *Builder) From(names ...string) *Builder {
	b.nextEdgeStarts = nil
	if len(names) == 0 {
		b.recordError(errors.New("From needs a role"))
	}
	for _, n := range names {
		s, err := parseOutputPort(n)
		b.recordError(err)
		b.nextEdgeStarts = append(b.nextEdgeStarts, s)
	}
	return b
}

// To adds edges to the named roles. Each of them gets one edge from every role or port that the preceding call, of From
// or To, has named.
func (b *Builder) To(names ...string) *Builder {
	if len(b.nextEdgeStarts) == 0 || len(names) == 0 {
		b.recordError(errors.New("To needs a From before it and a role"))
	}
	var targets []outputPort
	for _, n := range names {
		b.recordError(CheckName(n))
		targets = append(targets, outputPort{role: n})
	}
	for _, from := range b.nextEdgeStarts {
		for _, t := range targets {
			b.recordError(b.addEdge(from, t.role))
		}
	}
	b.nextEdgeStarts = targets
	return b
}

// Graph validates and returns the graph. If an earlier call failed, Graph returns the first such error.
func (b *Builder) Graph() (Graph, error) {
	if len(b.graph.Edges) == 0 {
		b.recordError(errors.New("the graph is empty"))
	}
	if b.err == nil {
		b.recordError(b.graph.Check())
	}
	if b.err != nil {
		return Graph{}, b.err
	}
	return b.graph, nil
}

// recordError stores err, unless an earlier error is already stored. A nil err has no effect.
func (b *Builder) recordError(err error) { b.err = cmp.Or(b.err, err) }

// addEdge appends one edge. It rejects a duplicate, and any edge beyond maxEdges.
func (b *Builder) addEdge(from outputPort, to string) error {
	e := Edge{From: from.role, Port: from.port, To: to}
	if b.addedEdges[e] {
		return fmt.Errorf("the edge %s is duplicated", e)
	}
	if len(b.graph.Edges) == maxEdges {
		return fmt.Errorf("the graph has more than %d edges", maxEdges)
	}
	b.addedEdges[e] = true
	b.graph.Edges = append(b.graph.Edges, e)
	return nil
}

// parseOutputPort parses and validates "role" or "role.port".
func parseOutputPort(name string) (outputPort, error) {
	role, port, hasPort := strings.Cut(name, ".")
	if err := CheckName(role); err != nil {
		return outputPort{}, err
	}
	if hasPort {
		if err := CheckName(port); err != nil {
			return outputPort{}, fmt.Errorf("port of %s: %w", role, err)
		}
	}
	return outputPort{role, port}, nil
}
