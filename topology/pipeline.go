package topology

import (
	"cmp"
	"fmt"
	"slices"
	"sort"
	"strconv"
	"strings"
)

// RecordBytesCeiling is the highest RecordMax that a pipeline may have, in bytes.
const RecordBytesCeiling = 64 << 20

// TagsMax is how many tags a node may have and a role may need. A node gossips its tags and roles in at most 512 bytes.
const TagsMax = 16

// TagExec is the tag of nodes that run the commands of roles with Sh or Spec. No other node may have it.
const TagExec = "allow-exec"

// TagCaller is the tag of the node within a command that runs a pipeline on a cluster. It gets no vote, since it will soon be gone.
const TagCaller = "weir-caller"

// TagKeeps is the further tag of a caller with a data directory. All nodes send it the dead letters of its pipeline.
const TagKeeps = "weir-keeps"

// TagEphemeral is the tag of a node that may vanish for good.
const TagEphemeral = "weir-ephemeral"

// shBytesMax is the longest Role.Sh, in bytes. The log of each node has the command.
const shBytesMax = 64 << 10

// Problem is a reason why a pipeline is not valid.
type Problem struct {
	Role string // "" if the problem is not about one role
	Text string
}

// Problems is the error of Validate. It has at least one Problem.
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

// Role returns the role of that name.
func (p Pipeline) Role(name string) (Role, bool) {
	i, found := sort.Find(len(p.Roles), func(i int) int { return strings.Compare(name, p.Roles[i].Name) })
	if !found { // the roles of a pipeline that is not valid may have any order
		i = slices.IndexFunc(p.Roles, func(r Role) bool { return r.Name == name })
	}
	if i < 0 {
		return Role{}, false
	}
	return p.Roles[i], true
}

// HasProcessors reports whether registered processors do the work of the pipeline.
func (p Pipeline) HasProcessors() bool {
	return slices.ContainsFunc(p.Roles, func(r Role) bool { return r.Processor != "" })
}

// ServedBy reports whether n serves a role of the pipeline and has the tags that the role needs.
func (p Pipeline) ServedBy(n Node, role string) bool {
	if p.Home != "" {
		return n.ID == p.Home
	}
	r, _ := p.Role(role)
	// A node that has a role of the same name takes no part in a command's run. The nodes of a whole role are those that have claimed it.
	named := n.Serves(p.Name, role) && (p.Owner == "" || n.ID == p.Owner || r.Kind == KindWhole)
	sent := (r.Sh != "" || r.Spec != "") && slices.Contains(n.Tags, TagExec)
	return (named || sent) && r.Lacks(n) == "" && !slices.Contains(p.Unfit, Unfit{role, n.ID})
}

// Ships reports whether a role of the pipeline has a Spec.
func (p Pipeline) Ships() bool {
	return slices.ContainsFunc(p.Roles, func(r Role) bool { return r.Spec != "" })
}

// BundleOf returns the hash of the files that a role with a Spec runs among; "" = none.
func (p Pipeline) BundleOf(r Role) string { return cmp.Or(r.Bundle, p.Bundle) }

// Validate returns nil or all Problems of the pipeline.
func (p Pipeline) Validate() error {
	var ps Problems
	if err := p.checkName(); err != nil {
		ps.add("", "the pipeline's name: %v", err)
	}
	if p.RecordMax < 0 || p.RecordMax > RecordBytesCeiling {
		ps.add("", "record-max is %d bytes, it can be up to %d", p.RecordMax, RecordBytesCeiling)
	}
	if n := len(p.Roles); n > rolesMax {
		ps.add("", "the pipeline has %d roles, at most %d are allowed", n, rolesMax)
		return ps
	}
	if err := p.Graph.Check(); err != nil {
		ps.add("", "%v", err)
		if len(p.Graph.Edges) > edgesMax {
			return ps
		}
	}
	p.checkRoles(&ps)
	x := p.Index()
	p.checkEdges(&ps, x)
	p.checkKeys(&ps, x)
	p.checkLossy(&ps, x)
	p.checkCompress(&ps, x)
	p.checkEnds(&ps, x)
	p.checkJobs(&ps)
	p.checkSchedule(&ps)
	if len(ps) == 0 {
		p.checkGather(&ps, x)
	}
	if len(ps) == 0 {
		return nil
	}
	return ps
}

func (p Pipeline) checkRoles(ps *Problems) {
	for i, r := range p.Roles {
		if err := CheckName(r.Name); err != nil {
			ps.add(r.Name, "a role's name: %v", err)
		}
		if i > 0 {
			switch last := p.Roles[i-1].Name; {
			case last == r.Name:
				ps.add(r.Name, "role %s is there twice", r.Name)
			case last > r.Name:
				ps.add(r.Name, "role %s comes after %s: roles are sorted by name", r.Name, last)
			}
		}
		switch r.Kind {
		case KindTap, KindSink, KindEach, KindLine, KindFrame, KindHTTP, KindGo, KindMerge, KindWhole:
		default:
			ps.add(r.Name, "role %s has the unknown kind %q", r.Name, r.Kind)
		}
		switch r.Send {
		case "", SendCopy, SendSplit:
		default:
			ps.add(r.Name, "role %s sends by %q: it can be copy or split", r.Name, r.Send)
		}
		switch r.Records {
		case "", "line", "block", "file":
		default:
			ps.add(r.Name, "role %s cuts records by %q: it can be line, block or file", r.Name, r.Records)
		}
		switch {
		case len(r.Sh) > shBytesMax:
			ps.add(r.Name, "the command of role %s has %d bytes, at most %d are allowed", r.Name, len(r.Sh), shBytesMax)
		case r.Spec != "" && (r.Kind == KindTap || r.Kind == KindSink):
			ps.add(r.Name, "role %s is a %s and cannot be shipped", r.Name, r.Kind)
		case r.Sh != "" && r.Kind != KindEach && r.Kind != KindWhole:
			ps.add(r.Name, "role %s is a %s and has a command", r.Name, r.Kind)
		}
		if r.Kind != KindTap && (r.Shared || r.Takeover != 0 || r.Put) {
			ps.add(r.Name, "role %s is no tap: it cannot be shared, taken over or put to", r.Name)
		}
		if j := r.Jobs; j != nil && (r.Kind != KindTap || j.Max < 0 || j.History < 0 || j.Timeout < 0) {
			ps.add(r.Name, "role %s takes jobs: it must be a tap, and no limit may be negative", r.Name)
		}
		if len(r.Needs) > TagsMax {
			ps.add(r.Name, "role %s needs %d tags, at most %d are allowed", r.Name, len(r.Needs), TagsMax)
		}
		for _, tag := range r.Needs {
			if err := CheckName(tag); err != nil {
				ps.add(r.Name, "a tag that role %s needs: %v", r.Name, err)
			}
		}
	}
}

// checkEdges checks each edge, that its roles exist, and that every role has an edge.
func (p Pipeline) checkEdges(ps *Problems, x *Index) {
	used := make(map[string]bool)
	seen := make(map[Edge]bool)
	for _, e := range p.Graph.Edges {
		if seen[e] {
			ps.add(e.From, "the edge %s is there twice", e)
		}
		seen[e] = true
		if e.Port != "" {
			if err := CheckName(e.Port); err != nil {
				ps.add(e.From, "the port of %s: %v", e, err)
			} else if has := p.portsOf(e.From, x); has != nil && !slices.Contains(has, e.Port) {
				ps.add(e.From, "role %s has no port %s: it has %s", e.From, e.Port, cmp.Or(strings.Join(has, " and "), "none"))
			}
		}
		for _, r := range [2]string{e.From, e.To} {
			if x.kinds[r] == "" && !used[r] {
				ps.add(r, "the graph names %s, which is no role of the pipeline", r)
			}
			used[r] = true
		}
	}
	for _, r := range p.Roles {
		if !used[r.Name] {
			ps.add(r.Name, "role %s is not in the graph", r.Name)
		}
	}
}

// Ports with a fixed meaning.
const (
	PortDead = "dead" // records that the role cannot handle; without an edge here they become dead letters
	PortErr  = "err"  // what the program writes to stderr
)

// portsOf returns the ports that a role has. nil = a port may have any name
func (p Pipeline) portsOf(role string, x *Index) []string {
	switch x.kinds[role] {
	case KindWhole:
		if r, _ := p.Role(role); r.Gather == GatherOrder { // It may be a step with state, whose ports only the file knows.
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

// checkEnds checks that records begin at taps and end at sinks.
func (p Pipeline) checkEnds(ps *Problems, x *Index) {
	var taps, sinks int
	in, out := make(map[string]string), make(map[string]string)
	for _, e := range p.Graph.Edges {
		in[e.To] = e.From
		if e.Port == "" || p.portsOf(e.From, x) == nil { // dead and err do not replace the ordinary output
			out[e.From] = e.To
		}
	}
	for _, r := range p.Roles {
		from, fed := in[r.Name]
		to, feeds := out[r.Name]
		switch {
		case r.Kind == KindTap:
			taps++
			if fed {
				ps.add(r.Name, "role %s is a tap and cannot have an input: %s leads to it", r.Name, from)
			}
		case r.Kind == KindSink:
			sinks++
			if feeds {
				ps.add(r.Name, "role %s is a sink and cannot have an output: it leads to %s", r.Name, to)
			}
		case feeds && !fed:
			ps.add(r.Name, "role %s has no input and is no tap", r.Name)
		case fed && !feeds && r.Kind == KindGo:
			sinks++ // a handler need not emit records
		case fed && !feeds:
			ps.add(r.Name, "role %s has no output and is no sink", r.Name)
		}
	}
	if taps == 0 {
		ps.add("", "the pipeline has no tap: nothing would flow")
	}
	if sinks == 0 {
		ps.add("", "the pipeline has no sink: records would never end")
	}
}

// checkJobs checks that at most one tap reads the jobs. The first tap that is done with a job would end it for the others.
func (p Pipeline) checkJobs(ps *Problems) {
	first := ""
	for _, r := range p.Roles {
		if r.Jobs != nil && first != "" {
			ps.add(r.Name, "roles %s and %s both have tap: jobs: keep one, and give it the edges of both", first, r.Name)
		} else if r.Jobs != nil {
			first = r.Name
		}
	}
}

// Each run of a caller with a data directory is a pass, and so is a rerun of release 0.3.0. A pass is a pipeline of its own, so that no link of one
// leads into another. But it has the roles of the first pass, and its records have the same IDs.

// passMark stands between the name of the first pass and the number of a later one. No other name has it.
const passMark = "~"

// PassName returns the name of the pass with that number, from 2.
func PassName(pipeline string, number int) string {
	return FirstPass(pipeline) + passMark + strconv.Itoa(number)
}

// FirstPass returns the name of the first pass of a pipeline. That is its own name, unless PassName has made it.
func FirstPass(pipeline string) string {
	first, _, _ := strings.Cut(pipeline, passMark)
	return first
}

// checkName is CheckName for the name of a pipeline, which may be that of a later pass.
func (p Pipeline) checkName() error {
	first, number, _ := strings.Cut(p.Name, passMark)
	if _, err := strconv.ParseUint(number, 10, 8); err != nil || p.Owner == "" || len(p.Name) > nameBytesMax {
		return CheckName(p.Name)
	}
	return CheckName(first)
}
