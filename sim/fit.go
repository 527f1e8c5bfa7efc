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

// This file is pure.

// Fit returns the text of a scenario for the graph of shape. The text names roles that this graph may not have. In a step a role becomes
// the class of its kind: tap, worker or sink. The first role of that kind takes the place of its nodes, of what is added to it, and of
// what the text says about it.
func Fit(text string, shape Shape) string {
	if len(shape.Roles) == 0 {
		return text
	}
	first := make(map[string]string) // role by class
	for _, r := range shape.Roles {
		if class := classOf(r.Kind); first[class] == "" && r.Kind != topology.KindWhole {
			first[class] = r.Name
		}
	}
	classes, described := ownClasses(text), make(map[string]bool)
	gathers := slices.ContainsFunc(shape.Roles, func(r load.Role) bool { return r.Gather != "" })
	var b strings.Builder
	for line := range strings.Lines(text) {
		words := strings.Fields(line)
		if len(words) == 0 || words[0] == "about" {
			b.WriteString(line)
			continue
		}
		if words[0] == "graph" || words[0] == "nodes" || slices.Contains(words, verbOmit) || words[0] == "role" && slices.ContainsFunc(words, ofShape) {
			continue // Shape has the graph, its nodes, and its roles that need more than single records
		}
		if slices.Contains(words, verbExpect) && slices.Contains(words, "within") {
			continue // Another graph has another throughput.
		}
		if gathers && replays(words) {
			continue
		}
		for i := 1; i < len(words); i++ {
			word := words[i]
			class, node := classes[word], ""
			if class == "" {
				class, node = classes[check.RoleOf(word)], strings.TrimPrefix(word, check.RoleOf(word))
			}
			name := first[class]
			oneRole := words[i-1] == "role" || i > 1 && words[i-2] == "add"
			switch {
			case class == "":
			case name == "" && (oneRole || words[i-1] == "pause"):
				words[0] = "# no " + class + " in this graph: " + words[0]
			case name == "" && node != "":
				words[i] = "random " + class // the timeline will say that there is none
			case oneRole || node != "":
				words[i] = name + node
			default:
				words[i] = class
			}
		}
		if words[0] == "role" {
			if described[words[1]] {
				continue // by the first line about a role of its class
			}
			described[words[1]] = true
		}
		b.WriteString(strings.Join(words, " ") + "\n")
	}
	if shape.Real != nil {
		return fitReal(b.String(), shape.Real)
	}
	return b.String()
}

// ofShape reports whether a word about a role says which records it waits for.
func ofShape(word string) bool { return word == "mode" || word == "merges" || word == "keeps" }

// replays reports whether a line is the step replay: nothing but its time comes before that word.
func replays(words []string) bool {
	n := len(words)
	_, err := duration(words[max(n-2, 0)])
	return words[n-1] == verbReplay && (n == 1 || err == nil)
}

// ownClasses returns the class of each role in the graph of a text. A class is its own class.
func ownClasses(text string) map[string]string {
	graph := graphDefault
	for line := range strings.Lines(text) {
		if rest, ok := strings.CutPrefix(line, "graph "); ok {
			graph = rest
		}
	}
	g, _ := topology.Parse(graph) // ParseScenario reports a mistake
	classes := map[string]string{"tap": "tap", "worker": "worker", "sink": "sink"}
	for _, name := range g.Roles() {
		classes[name] = classOf(kindIn(g, name))
	}
	return classes
}

// classOf returns the class of the nodes of a kind of role.
func classOf(kind topology.Kind) string {
	if kind == topology.KindGo || kind == topology.KindWhole {
		return "worker"
	}
	return string(kind)
}

// ShapeOf returns the cluster of a pipeline file: its graph, with simulated workers in place of its programs. Its taps
// read numbered records. If an edge has a key, all have one. A merge takes what there is, since dead letters need disks. Each
// route of a step gets all records, and the total of an aggregate has nodes of its own.
func ShapeOf(f *spec.File) Shape {
	s := Shape{About: simmodel.DescribeSynthetic(f)}
	p := simmodel.PlanOf(f)
	s.Graph, s.Lossy = p.StubGraph()
	if len(f.Pipeline.Keys) > 0 {
		s.Keys = keysDefault
	}
	for _, name := range f.Pipeline.Graph.Roles() {
		of := f.Roles[name]
		kind := of.Kind()
		if !slices.Contains([]topology.Kind{topology.KindTap, topology.KindSink, topology.KindWhole}, kind) {
			kind = topology.KindGo
		}
		role, _ := f.Pipeline.Role(name)
		if p.Kind(name) == plan.KindOperator { // Like a worker, it emits while its input still comes.
			kind = topology.KindGo
			role.Gather = ""
		}
		s.Roles = append(s.Roles, load.Role{
			Name: name, Kind: kind, Nodes: of.Nodes, Capacity: of.Capacity, Send: of.Send, Takes: takesOf(kind), Every: of.Every,
			Gather: role.Gather, Any: role.Gather == topology.GatherParts, // its workers give something for each record
		})
	}
	return s
}
