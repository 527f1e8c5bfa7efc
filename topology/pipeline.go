package topology

import (
	"cmp"
	"fmt"
	"slices"
	"sort"
	"strings"
)

// RecordBytesCeiling is the highest value, in bytes, that a pipeline may set as its maximum record size (RecordMax).
const RecordBytesCeiling = 64 << 20

// TagsMax is the maximum number of tags that a node may have, or that a role may require. A node's tags and roles
// must fit into 512 bytes of gossip metadata.
const TagsMax = 16

// TagExec marks nodes that agree to run what the cluster ships to them: a role's shell command (Role.Sh) or its
// definition (Role.Spec). A node gets this tag only from --allow-exec, and cannot be given it with --tag.
const TagExec = "allow-exec"

// TagCaller marks the temporary node inside a CLI command that runs a pipeline on a cluster. Such a node is called a
// caller. It never becomes a voter, because it is short-lived.
const TagCaller = "weir-caller"

// TagKeeps marks a caller that has a data directory, and keeps the dead letters of its pipeline there. All nodes send it
// those dead letters. Such a node has TagCaller too.
const TagKeeps = "weir-keeps"

// TagEphemeral marks a node that may disappear permanently.
const TagEphemeral = "weir-ephemeral"

// maxCommandBytes is the maximum length of Role.Sh. The command is stored in every node's copy of the Raft log.
const maxCommandBytes = 64 << 10

// Problem is one reason why a pipeline is invalid.
type Problem struct {
	Role string // empty if the problem does not concern a single role
	Text string
}

// Problems is the error type that Pipeline.Validate returns. It contains at least one Problem.
type Problems []Problem

func (ps Problems) Error() string {
	lines := make([]string, len(ps))
	for i, p := range ps {
		lines[i] = p.Text
	}
	return strings.Join(lines, "\n")
}

func (ps *Problems) add(role, format string, args ...any) {
	*ps = append(*ps, Problem{role, fmt.Sprintf(format, args...)})
}

// Role returns the role with the given name.
func (p Pipeline) Role(name string) (Role, bool) {
	i, found := sort.Find(len(p.Roles), func(i int) int { return strings.Compare(name, p.Roles[i].Name) })
	if !found { // the roles of an invalid pipeline may be unsorted
		i = slices.IndexFunc(p.Roles, func(r Role) bool { return r.Name == name })
	}
	if i < 0 {
		return Role{}, false
	}
	return p.Roles[i], true
}

// HasProcessors reports whether any role is executed by processors instead of by nodes. A processor is an external HTTP
// worker that registers itself with the cluster.
func (p Pipeline) HasProcessors() bool {
	return slices.ContainsFunc(p.Roles, func(r Role) bool { return r.Processor != "" })
}

// ServedBy reports whether node n runs a role of the pipeline. The node must either list the role in Node.Roles, or accept
// the role's shipped command through TagExec. It must also have the tags that the role requires, and must not have failed
// to start the role (Pipeline.CannotStart). If the pipeline is confined to one node (Pipeline.PinnedNode), that node alone
// runs all roles.
func (p Pipeline) ServedBy(n Node, role string) bool {
	if p.PinnedNode != "" {
		return n.ID == p.PinnedNode
	}
	r, _ := p.Role(role)
	// If a CLI command runs the pipeline, Owner is that command's node, and other nodes that merely list a role of the same
	// name do not take part. The exception is a whole-input role, which may run on any node that lists it.
	servesByName := n.Serves(p.Name, role) && (p.Owner == "" || n.ID == p.Owner || r.Kind == KindWhole)
	acceptsShipped := (r.Sh != "" || r.Spec != "") && slices.Contains(n.Tags, TagExec)
	return (servesByName || acceptsShipped) && r.MissingTag(n) == "" && !slices.Contains(p.CannotStart, CannotStart{role, n.ID})
}

// Ships reports whether the pipeline ships any role's definition (Role.Spec) to other nodes.
func (p Pipeline) Ships() bool {
	return slices.ContainsFunc(p.Roles, func(r Role) bool { return r.Spec != "" })
}

// BundleOf returns the hash of the bundle in which a shipped role runs, or "" if it has none. That is normally the
// pipeline's bundle. A role that an edit has removed, and that is still draining, keeps the bundle of its own version.
func (p Pipeline) BundleOf(r Role) string { return cmp.Or(r.Bundle, p.Bundle) }

// Validate checks the pipeline's name, limits, graph and roles. It returns nil, or a Problems error that lists
// every defect found.
func (p Pipeline) Validate() error {
	var problems Problems
	if err := p.validateName(); err != nil {
		problems.add("", "the pipeline's name: %v", err)
	}
	if p.RecordMax < 0 || p.RecordMax > RecordBytesCeiling {
		problems.add("", "record-max is %d bytes, but must be at most %d", p.RecordMax, RecordBytesCeiling)
	}
	if n := len(p.Roles); n > maxRoles {
		problems.add("", "the pipeline has %d roles, at most %d are allowed", n, maxRoles)
		return problems
	}
	if err := p.Graph.Check(); err != nil {
		problems.add("", "%v", err)
		if len(p.Graph.Edges) > maxEdges {
			return problems
		}
	}
	p.validateRoles(&problems)
	index := p.Index()
	p.validateEdges(&problems, index)
	p.validateKeys(&problems, index)
	p.validateLossy(&problems, index)
	p.validateCompression(&problems, index)
	p.validateTapsAndSinks(&problems, index)
	p.validateJobTaps(&problems)
	p.validateSchedule(&problems)
	if len(problems) == 0 {
		p.validateAssemblers(&problems, index) // merges and ordered roles
	}
	if len(problems) == 0 {
		return nil
	}
	return problems
}

// validateRoles checks the fields of each role, and that the roles are sorted and unique.
func (p Pipeline) validateRoles(problems *Problems) {
	for i, r := range p.Roles {
		if err := CheckName(r.Name); err != nil {
			problems.add(r.Name, "a role's name: %v", err)
		}
		if i > 0 {
			switch previous := p.Roles[i-1].Name; {
			case previous == r.Name:
				problems.add(r.Name, "role %s is duplicated", r.Name)
			case previous > r.Name:
				problems.add(r.Name, "role %s comes after %s: roles are sorted by name", r.Name, previous)
			}
		}
		switch r.Kind {
		// The kinds after tap and sink are types of handler. KindEach runs a program for each record. KindLine and KindFrame
		// talk to a long-running program, in lines or in framed messages.
		case KindTap, KindSink, KindEach, KindLine, KindFrame, KindHTTP, KindGo, KindMerge, KindWhole:
		default:
			problems.add(r.Name, "role %s has the unknown kind %q", r.Name, r.Kind)
		}
		switch r.Send {
		case "", SendCopy, SendSplit:
		default:
			problems.add(r.Name, "role %s has send %q: it must be copy or split", r.Name, r.Send)
		}
		switch r.Records { // the role's framing
		case "", "line", "block", "file", "table":
		default:
			problems.add(r.Name, "role %s has records %q: it must be line, block, file or table", r.Name, r.Records)
		}
		switch {
		case len(r.Sh) > maxCommandBytes:
			problems.add(r.Name, "the command of role %s has %d bytes, at most %d are allowed", r.Name, len(r.Sh), maxCommandBytes)
		case r.Spec != "" && (r.Kind == KindTap || r.Kind == KindSink):
			problems.add(r.Name, "role %s is a %s and cannot be shipped", r.Name, r.Kind)
		case r.Sh != "" && r.Kind != KindEach && r.Kind != KindWhole:
			problems.add(r.Name, "role %s is a %s and has a command", r.Name, r.Kind)
		}
		// Only a tap can have partitions that all its nodes see (Shared), a timeout after which another node takes them over
		// (Takeover), or input from `weir put` (Put).
		if r.Kind != KindTap && (r.Shared || r.Takeover != 0 || r.Put) {
			problems.add(r.Name, "role %s is not a tap: it cannot be shared, taken over or used by weir put", r.Name)
		}
		if j := r.Jobs; j != nil && (r.Kind != KindTap || j.Max < 0 || j.History < 0 || j.Timeout < 0) {
			problems.add(r.Name, "role %s takes jobs: it must be a tap, and no limit may be negative", r.Name)
		}
		if len(r.Needs) > TagsMax { // the tags that a node must have to serve the role
			problems.add(r.Name, "role %s needs %d tags, at most %d are allowed", r.Name, len(r.Needs), TagsMax)
		}
		for _, tag := range r.Needs {
			if err := CheckName(tag); err != nil {
				problems.add(r.Name, "a tag that role %s needs: %v", r.Name, err)
			}
		}
	}
}

// validateEdges checks that each edge is unique and connects existing roles and ports, and that every role has an
// edge.
func (p Pipeline) validateEdges(problems *Problems, index *Index) {
	used := make(map[string]bool)
	seen := make(map[Edge]bool)
	for _, e := range p.Graph.Edges {
		if seen[e] {
			problems.add(e.From, "the edge %s is duplicated", e)
		}
		seen[e] = true
		if e.Port != "" {
			if err := CheckName(e.Port); err != nil {
				problems.add(e.From, "the port of %s: %v", e, err)
			} else if ports := p.allowedPorts(e.From, index); ports != nil && !slices.Contains(ports, e.Port) {
				problems.add(e.From, "role %s has no port %s: it has %s", e.From, e.Port, cmp.Or(strings.Join(ports, " and "), "none"))
			}
		}
		for _, r := range [2]string{e.From, e.To} {
			if index.kinds[r] == "" && !used[r] {
				problems.add(r, "the graph names %s, which is not a role of the pipeline", r)
			}
			used[r] = true
		}
	}
	for _, r := range p.Roles {
		if !used[r.Name] {
			problems.add(r.Name, "role %s is not in the graph", r.Name)
		}
	}
}

// Ports (named outputs of a role) with a predefined meaning.
const (
	PortDead = "dead" // records that the role cannot process; they become dead letters if no edge starts here
	PortErr  = "err"  // the program's stderr
)

// allowedPorts returns the names of the ports that a role has. A nil result means that any port name is allowed.
func (p Pipeline) allowedPorts(role string, index *Index) []string {
	switch index.kinds[role] {
	case KindWhole:
		// A stateful step, such as dedupe, appears here as a whole-input role that gets its records in order (AssemblyOrder). Only
		// the pipeline file knows its ports, so allow any.
		if r, _ := p.Role(role); r.Assembly == AssemblyOrder {
			return nil
		}
		return []string{}
	case KindTap:
		return []string{}
	case KindEach, KindLine:
		return []string{PortDead, PortErr}
	case KindHTTP:
		return []string{PortDead}
	}
	return nil
}

// validateTapsAndSinks checks that every path through the graph starts at a tap and ends at a sink.
func (p Pipeline) validateTapsAndSinks(problems *Problems, index *Index) {
	var taps, sinks int
	upstreamOf, downstreamOf := make(map[string]string), make(map[string]string)
	for _, e := range p.Graph.Edges {
		upstreamOf[e.To] = e.From
		if e.Port == "" || p.allowedPorts(e.From, index) == nil { // the dead and err ports do not count as the role's output
			downstreamOf[e.From] = e.To
		}
	}
	for _, r := range p.Roles {
		from, hasInput := upstreamOf[r.Name]
		to, hasOutput := downstreamOf[r.Name]
		switch {
		case r.Kind == KindTap:
			taps++
			if hasInput {
				problems.add(r.Name, "role %s is a tap and cannot have an input: %s leads to it", r.Name, from)
			}
		case r.Kind == KindSink:
			sinks++
			if hasOutput {
				problems.add(r.Name, "role %s is a sink and cannot have an output: it leads to %s", r.Name, to)
			}
		case hasOutput && !hasInput:
			problems.add(r.Name, "role %s has no input and is not a tap", r.Name)
		case hasInput && !hasOutput && r.Kind == KindGo:
			sinks++ // a Go handler need not emit records
		case hasInput && !hasOutput:
			problems.add(r.Name, "role %s has no output and is not a sink", r.Name)
		}
	}
	if taps == 0 {
		problems.add("", "the pipeline has no tap: nothing would flow")
	}
	if sinks == 0 {
		problems.add("", "the pipeline has no sink: records would have no destination")
	}
}

// validateJobTaps checks that at most one tap reads the job queue. With several, the first tap to finish a job
// would complete it for the others too.
func (p Pipeline) validateJobTaps(problems *Problems) {
	first := ""
	for _, r := range p.Roles {
		if r.Jobs != nil && first != "" {
			problems.add(r.Name, "roles %s and %s both have tap: jobs: keep one, and give it the edges of both", first, r.Name)
		} else if r.Jobs != nil {
			first = r.Name
		}
	}
}
