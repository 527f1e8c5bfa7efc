package sim

import (
	"cmp"
	"slices"
	"strings"

	"weir/internal/plan"
	"weir/internal/specfile"
	"weir/sim/internal/check"
	"weir/sim/internal/load"
	"weir/sim/internal/simmodel"
	"weir/topology"
)

// This file adapts scenarios, which are written for their own graph, to the graph of a user's pipeline file. All
// functions are pure.

// Fit adapts the text of a scenario to another graph, which may not have the roles that the text names. shape holds that
// graph and its roles.
//
// Each line of a scenario is a statement that sets up the cluster, such as "graph" or "role", a description that starts
// with "about", or a step. A step is a timed action with a verb, such as "at 5s pause work".
//
// Every role belongs to a class: tap, sink, or worker, which is any role in between. In a step, Fit replaces a role by
// its class. Where a single role is needed (in a node name, an "add" step or a "role" statement), it uses the first role
// of that class in shape. Lines that cannot apply to the new graph are dropped or commented out.
func Fit(text string, shape Shape) string {
	if len(shape.Roles) == 0 {
		return text
	}
	firstRole := make(map[string]string) // by class: its first role in shape
	for _, r := range shape.Roles {
		// A whole-input role (KindWhole) never stands in for an ordinary worker.
		if class := classOf(r.Kind); firstRole[class] == "" && r.Kind != topology.KindWhole {
			firstRole[class] = r.Name
		}
	}
	classes, hasRoleStatement := roleClasses(text), make(map[string]bool)
	hasMergeOrOrder := slices.ContainsFunc(shape.Roles, func(r load.Role) bool { return r.Assembly != "" })
	var b strings.Builder
	for line := range strings.Lines(text) {
		words := strings.Fields(line)
		if len(words) == 0 || words[0] == "about" {
			b.WriteString(line)
			continue
		}
		if len(words) > 1 && words[0] == "bare" && words[1] == "0" { // The scenario wants a leader that carries records.
			b.WriteString(line + disksForSingleVoter(shape))
			continue
		}
		// An "omit" step removes a role from the graph.
		if slices.Contains([]string{"graph", "nodes", "bare"}, words[0]) || slices.Contains(words, verbOmit) ||
			words[0] == "role" && slices.ContainsFunc(words, isStructuralOption) {
			continue // shape determines the graph, the nodes, and which roles merge, keep order or need their whole input
		}
		// A step such as "expect 95% within 2s" demands a certain throughput.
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
			needsSingleRole := words[i-1] == "role" || i > 1 && words[i-2] == "add" // as in "role NAME" and "add COUNT NAME"
			switch {
			case class == "", words[i-1] == "except": // In "except log", the log is Raft's.
			case name == "" && (needsSingleRole || words[i-1] == "pause"):
				words[0] = "# no " + class + " in this graph: " + words[0]
			case name == "" && nodeSuffix != "":
				words[i] = "random " + class // "random" picks any node of the class, so the run will report that there is none
			case needsSingleRole || nodeSuffix != "":
				words[i] = name + nodeSuffix
			default:
				words[i] = class
			}
		}
		if words[0] == "role" {
			if hasRoleStatement[words[1]] {
				continue // an earlier line about a role of the same class has configured this role
			}
			hasRoleStatement[words[1]] = true
		}
		b.WriteString(strings.Join(words, " ") + "\n")
	}
	if shape.Real != nil { // The user's own roles run instead of simulated workers.
		return adaptToRealRoles(b.String(), shape.Real)
	}
	return b.String()
}

// disksForSingleVoter returns a "disks" statement if the roles of shape have too few nodes to replace a leader, or else "".
// The leader must then come back with its log. More nodes for a tap or a sink would change the pipeline's result.
func disksForSingleVoter(shape Shape) string {
	nodes := 0
	for _, r := range shape.Roles {
		nodes += max(r.Nodes, 1)
	}
	if cmp.Or(shape.Nodes, nodes) >= defaultFailureNodes {
		return ""
	}
	return "disks\n"
}

// isStructuralOption reports whether an option of a "role" statement makes the role wait for several records. With "mode"
// it waits for its whole input, with "merges" for the parts of a merge, and with "keeps" for earlier records, to keep
// their order.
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

// ShapeOf returns the graph and roles for simulating a pipeline file with synthetic work. It keeps the file's graph, but
// taps read numbered records, and simulated workers replace the programs. It also simplifies:
//
//   - If any edge has a key, all edges do.
//   - A merge proceeds with whichever parts arrive. One that required all parts would make dead letters of incomplete
//     sets, and a scenario may have no disks to store those.
//   - If a role chooses among several named ports, each of them gets all records.
//   - An aggregate runs as two roles, of which the second combines the partial results. That role gets its own nodes.
func ShapeOf(f *specfile.File) Shape {
	s := Shape{About: simmodel.DescribeSynthetic(f)}
	p := simmodel.PlanOf(f)
	// Simulated workers emit only to the default port, so StubGraph moves the edges of the named ports there. It also
	// returns the lossy edges.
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
		if simmodel.DropsAllResends(roleSpec) {
			s.DedupSinks = append(s.DedupSinks, name)
		}
		role, _ := f.Pipeline.Role(name)
		if p.Kind(name) == plan.KindOperator { // Like a worker, a stateful role such as dedupe emits while input still arrives.
			kind = topology.KindGo
			role.Assembly = ""
		}
		// Takes is the time that the role needs for a record. Every is the interval at which a whole-input role runs its program,
		// if it does so periodically.
		s.Roles = append(s.Roles, load.Role{
			Name: name, Kind: kind, Nodes: roleSpec.Nodes, Capacity: roleSpec.Capacity, Send: roleSpec.Send,
			Takes: defaultServiceTime(kind), Every: roleSpec.Every,
			// For a merge, Any lets it proceed with missing parts. The simulated workers emit an output for each record.
			Assembly: role.Assembly, Any: role.Assembly == topology.AssemblyParts,
		})
	}
	return s
}
