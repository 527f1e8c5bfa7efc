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

// An action is a job that passes a document through a list of processors (external HTTP workers). This file builds the
// pipeline that runs the actions for one such list. It is pure, so all nodes build the same pipeline for the same list.

const (
	// maxProcessorsPerAction limits the length of an action's list of processors.
	maxProcessorsPerAction = 32
	// defaultJobLimit is stored as a pipeline's limit on unfinished jobs. It equals state.JobsMaxUnset, which tells the
	// Raft state machine that no user has chosen a limit, so that its own default applies. historySize is the number of
	// finished actions that are kept for each pipeline.
	defaultJobLimit, historySize = 10_000, 1000
	// defaultTimeout applies to an action that sets no timeout, and maxTimeout is the longest that one may set.
	defaultTimeout, maxTimeout = 5 * time.Minute, 24 * time.Hour
	// maxNamePrefixLen is how many characters of the processors' names are included in the pipeline's name.
	maxNamePrefixLen = 40
)

// buildPipeline returns the pipeline that calls the named processors in order:
//
//	jobs -> names[0] -> names[1] -> ... -> result
//
// The pipeline's name ends in a hash of the arguments. If allowPartial is set, every processor's role is also connected
// to the result sink, so that an action that fails midway has the result of the last processor that succeeded.
func buildPipeline(names []string, allowPartial bool) topology.Pipeline {
	joined := strings.Join(names, "-")
	sum := sha256.Sum256(fmt.Appendf(nil, "%t %q", allowPartial, names))
	p := topology.Pipeline{Name: "action-" + strings.Trim(joined[:min(len(joined), maxNamePrefixLen)], "-") + "-" + hex.EncodeToString(sum[:4])}
	// add appends a role, with a numeric suffix if its name is taken, and returns the name that it got.
	add := func(name string, r topology.Role) string {
		r.Name = name
		for n := 2; slices.ContainsFunc(p.Roles, func(other topology.Role) bool { return other.Name == r.Name }); n++ {
			r.Name = fmt.Sprint(name, "-", n)
		}
		p.Roles = append(p.Roles, r)
		return r.Name
	}
	limits := topology.Jobs{Max: defaultJobLimit, History: historySize, Timeout: defaultTimeout, Partial: allowPartial}
	// The tap is Shared, which means that all nodes see the same input: the pipeline's jobs.
	prev := add("jobs", topology.Role{Kind: topology.KindTap, Shared: true, Jobs: &limits})
	result := add("result", topology.Role{Kind: topology.KindSink})
	for i, name := range names {
		role := add(name, topology.Role{Kind: topology.KindHTTP, Processor: name})
		p.Graph.Edges = append(p.Graph.Edges, topology.Edge{From: prev, To: role})
		if i == len(names)-1 || allowPartial {
			p.Graph.Edges = append(p.Graph.Edges, topology.Edge{From: role, To: result})
		}
		prev = role
	}
	slices.SortFunc(p.Roles, func(a, b topology.Role) int { return strings.Compare(a.Name, b.Name) })
	return p
}
