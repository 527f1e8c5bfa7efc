package sim

import (
	"slices"
	"strings"

	"weir/internal/plan"
	"weir/internal/simmodel"
	"weir/node/spec"
	"weir/sim/check"
	"weir/sim/load"
	"weir/topology"
)

// This file adapts scenarios, which are written for their own graph, to the graph of a user's pipeline file. All
// functions are pure.

// Fit rewrites the text of a scenario for the graph of shape, which may not have the roles that the text names. A Shape
// holds the graph and roles that override a scenario's own. A scenario's text has statements that set up the cluster,
// such as "graph" and "role", a description in "about", and timed steps, each with a verb such as "add" or "pause".
//
// Every role belongs to a class: tap, worker or sink. In a step, a role is replaced by its class. Where a single role
// is needed (in a node name, an "add" step or a "role" statement), the first role of that class in shape is used. Lines
// that cannot apply to the new graph are dropped or commented out.
func Fit(text string, shape Shape) string {
	if len(shape.Roles) == 0 {
		return text
	}
	firstRole := make(map[string]string) // by class: its first role in shape
	for _, r := range shape.Roles {
		if class := classOf(r.Kind); firstRole[class] == "" && r.Kind != topology.KindWhole {
			firstRole[class] = r.Name
		}
	}
	classes, configured := roleClasses(text), make(map[string]bool)
	// Gather is set for a role that merges branches or keeps records in order.
	hasMergeOrOrder := slices.ContainsFunc(shape.Roles, func(r load.Role) bool { return r.Gather != "" })
	var b strings.Builder
	for line := range strings.Lines(text) {
		words := strings.Fields(line)
		if len(words) == 0 || words[0] == "about" {
			b.WriteString(line)
			continue
		}
		// An "omit" step removes a role from the graph.
		if words[0] == "graph" || words[0] == "nodes" || slices.Contains(words, verbOmit) ||
			words[0] == "role" && slices.ContainsFunc(words, isStructuralOption) {
			continue // shape determines the graph, the nodes, and which roles merge, keep order or need their whole input
		}
		if slices.Contains(words, verbExpect) && slices.Contains(words, "within") {
			continue // a different graph has a different throughput
		}
		if hasMergeOrOrder && isReplayStep(words) {
			continue // the checks cannot verify a replay of dead letters through such a role
		}
		for i := 1; i < len(words); i++ {
			word := words[i]
			class, nodeSuffix := classes[word], ""
			if class == "" {
				class, nodeSuffix = classes[check.RoleOf(word)], strings.TrimPrefix(word, check.RoleOf(word)) // a node name, such as work-2
			}
			name := firstRole[class]
			needsRole := words[i-1] == "role" || i > 1 && words[i-2] == "add"
			switch {
			case class == "":
			case name == "" && (needsRole || words[i-1] == "pause"):
				words[0] = "# no " + class + " in this graph: " + words[0]
			case name == "" && nodeSuffix != "":
				words[i] = "random " + class // the run will report that there is no such node
			case needsRole || nodeSuffix != "":
				words[i] = name + nodeSuffix
			default:
				words[i] = class
			}
		}
		if words[0] == "role" {
			if configured[words[1]] {
				continue // an earlier line about a role of the same class has configured this role
			}
			configured[words[1]] = true
		}
		b.WriteString(strings.Join(words, " ") + "\n")
	}
	if shape.Real != nil { // The user's real steps run instead of simulated workers.
		return adaptToRealRoles(b.String(), shape.Real)
	}
	return b.String()
}

// isStructuralOption reports whether an option of a "role" statement makes the role wait for several records: for its
// whole input (mode), for the parts of a merge (merges), or for earlier records, to keep their order (keeps).
func isStructuralOption(word string) bool {
	return word == "mode" || word == "merges" || word == "keeps"
}

// isReplayStep reports whether a line is a "replay" step, in which nothing but a time precedes the verb.
func isReplayStep(words []string) bool {
	n := len(words)
	_, err := parseDuration(words[max(n-2, 0)])
	return words[n-1] == verbReplay && (n == 1 || err == nil)
}

// roleClasses returns the class of each role in the graph of a scenario text. Each class also maps to itself.
func roleClasses(text string) map[string]string {
	graph := defaultGraph
	for line := range strings.Lines(text) {
		if rest, ok := strings.CutPrefix(line, "graph "); ok {
			graph = rest
		}
	}
	g, _ := topology.Parse(graph) // ParseScenario reports syntax errors
	classes := map[string]string{"tap": "tap", "worker": "worker", "sink": "sink"}
	for _, name := range g.Roles() {
		classes[name] = classOf(inferKind(g, name))
	}
	return classes
}

// classOf returns the class for a kind of role: tap, worker or sink. KindGo is a handler written in Go, which is what a
// simulated worker is.
func classOf(kind topology.Kind) string {
	if kind == topology.KindGo || kind == topology.KindWhole {
		return "worker"
	}
	return string(kind)
}

// ShapeOf returns the Shape (the graph and roles that override a scenario's own) for simulating a pipeline file with
// synthetic work. It keeps the graph, but taps read numbered records, and simulated workers replace the programs. It
// also simplifies:
//
//   - If any edge has a key, all edges do.
//   - A merge accepts whichever parts arrive, because dead letters would need disks.
//   - Every route of a step gets all records.
//   - The role that combines the partial results of an aggregate has its own nodes.
func ShapeOf(f *spec.File) Shape {
	s := Shape{About: simmodel.DescribeSynthetic(f)}
	p := simmodel.PlanOf(f)
	// The simulated workers do not route, so take the graph without named ports. Lossy lists the edges that may drop records.
	s.Graph, s.Lossy = p.StubGraph()
	if len(f.Pipeline.Keys) > 0 {
		s.Keys = defaultKeys
	}
	for _, name := range f.Pipeline.Graph.Roles() {
		roleSpec := f.Roles[name]
		kind := roleSpec.Kind()
		if !slices.Contains([]topology.Kind{topology.KindTap, topology.KindSink, topology.KindWhole}, kind) {
			kind = topology.KindGo
		}
		role, _ := f.Pipeline.Role(name)
		if p.Kind(name) == plan.KindOperator { // Like a worker, a stateful step emits while input still arrives.
			kind = topology.KindGo
			role.Gather = ""
		}
		// Takes is the service time, Every the period of a whole-input role, and Any lets a merge proceed with missing parts.
		s.Roles = append(s.Roles, load.Role{
			Name: name, Kind: kind, Nodes: roleSpec.Nodes, Capacity: roleSpec.Capacity, Send: roleSpec.Send,
			Takes: defaultServiceTime(kind), Every: roleSpec.Every,
			Gather: role.Gather, Any: role.Gather == topology.GatherParts, // the simulated workers emit an output for each record
		})
	}
	return s
}
