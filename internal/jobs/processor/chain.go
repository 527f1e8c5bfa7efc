package processor

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"time"

	"weir/topology"
)

// Pure: the pipeline of a list of processors.

const (
	// stepsMax is how many processors an action may name.
	stepsMax = 32
	// openMax is the log's value for the default limit of unfinished jobs, here the actions with one list of processors.
	// historyMax is how many ended ones are kept.
	openMax, historyMax = 10_000, 1000
	// timeoutDefault is how long an action may take that names no timeout, and timeoutMax the longest timeout.
	timeoutDefault, timeoutMax = 5 * time.Minute, 24 * time.Hour
	// chainName is how many characters of the names of its processors the name of a pipeline has.
	chainName = 40
)

// chain returns the pipeline whose roles post to the processors of these names, one after the other. The same names make the same pipeline.
// With partial, what each processor makes is a result too.
func chain(names []string, partial bool) topology.Pipeline {
	text := strings.Join(names, "-")
	sum := sha256.Sum256(fmt.Appendf(nil, "%t %q", partial, names))
	p := topology.Pipeline{Name: "action-" + strings.Trim(text[:min(len(text), chainName)], "-") + "-" + hex.EncodeToString(sum[:4])}
	add := func(name string, r topology.Role) string {
		r.Name = name
		for n := 2; slices.ContainsFunc(p.Roles, func(other topology.Role) bool { return other.Name == r.Name }); n++ {
			r.Name = fmt.Sprint(name, "-", n)
		}
		p.Roles = append(p.Roles, r)
		return r.Name
	}
	limits := topology.Jobs{Max: openMax, History: historyMax, Timeout: timeoutDefault, Partial: partial}
	before := add("jobs", topology.Role{Kind: topology.KindTap, Shared: true, Jobs: &limits})
	result := add("result", topology.Role{Kind: topology.KindSink})
	for i, name := range names {
		role := add(name, topology.Role{Kind: topology.KindHTTP, Processor: name})
		p.Graph.Edges = append(p.Graph.Edges, topology.Edge{From: before, To: role})
		if i == len(names)-1 || partial {
			p.Graph.Edges = append(p.Graph.Edges, topology.Edge{From: role, To: result})
		}
		before = role
	}
	slices.SortFunc(p.Roles, func(a, b topology.Role) int { return strings.Compare(a.Name, b.Name) })
	return p
}
