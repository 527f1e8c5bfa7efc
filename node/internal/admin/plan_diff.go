package admin

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"weir/consensus/state"
	"weir/internal/jobs"
	"weir/internal/step"
	"weir/stream"
	"weir/topology"
)

// kindName returns the kind of a role as `weir apply` and `weir plan` print it. r.Kind does not distinguish a built-in
// step from the user's own Go function, so a built-in step is shown by its name instead, such as jq.
func kindName(r topology.Role) string {
	if k := step.KindOfRole(r); k.Name != "" && !k.UserCode { // UserCode is true for the user's Go function.
		return k.Name
	}
	return string(r.Kind)
}

// diffRole describes the differences between two versions of a role.
func diffRole(prev, r topology.Role) (list []string) {
	add := func(format string, args ...any) { list = append(list, fmt.Sprintf(format, args...)) }
	for _, field := range []struct{ name, from, to string }{
		{"kind", kindName(prev), kindName(r)},
		{"records", cmp.Or(prev.Records, "default"), cmp.Or(r.Records, "default")},                                 // the framing
		{"send", string(cmp.Or(prev.Send, topology.SendCopy)), string(cmp.Or(r.Send, topology.SendCopy))},          // how outputs are distributed over the outgoing edges
		{"gathers", cmp.Or(string(prev.Assembly), "nothing"), cmp.Or(string(r.Assembly), "nothing")},               // whether the role is a merge or an ordered role
		{"needs", cmp.Or(strings.Join(prev.Needs, " "), "nothing"), cmp.Or(strings.Join(r.Needs, " "), "nothing")}, // the tags that a node must have
		{"nodes", strconv.Itoa(prev.Nodes), strconv.Itoa(r.Nodes)},
		{"command", cmp.Or(prev.Sh, "none"), cmp.Or(r.Sh, "none")},
		{"shared", strconv.FormatBool(prev.Shared), strconv.FormatBool(r.Shared)}, // all nodes see the same partitions
		{"origin", strconv.FormatBool(prev.Origin), strconv.FormatBool(r.Origin)}, // records name their source host and path
		{"csv", strconv.FormatBool(prev.CSV), strconv.FormatBool(r.CSV)},          // the lines from `weir put` are CSV rows
		{"takeover", formatTakeover(prev.Takeover), formatTakeover(r.Takeover)},
	} {
		if field.from != field.to {
			add("~ role %s: %s %s -> %s", r.Name, field.name, field.from, field.to)
		}
	}
	list = append(list, diffSettings(prev, r)...)
	// The spec is the role's definition as it is shipped to nodes.
	if change := diffSpec(prev, r); change != "" {
		add("~ role %s: %s", r.Name, change)
	}
	return list
}

// diffPipelines describes the differences from old to p for the output of `weir apply`, one per line. A line starts
// with "+" for an addition, "-" for a removal, and "~" for a change.
func diffPipelines(old state.Pipeline, p topology.Pipeline) []string {
	list := []string{}
	add := func(format string, args ...any) { list = append(list, fmt.Sprintf(format, args...)) }
	for _, r := range p.Roles {
		prev, known := old.Role(r.Name)
		if !known {
			add("+ role %s (%s)", r.Name, kindName(r))
			continue
		}
		list = append(list, diffRole(prev, r)...)
	}
	list = append(list, diffEdges(old.Index(), old.Graph, p)...)
	for _, r := range old.Roles {
		if _, exists := p.Role(r.Name); !exists {
			add("- role %s", r.Name)
		}
	}
	if waiting := jobs.BacklogLen(old); waiting > 0 && jobs.HasJobTap(old.Pipeline) && !jobs.HasJobTap(p) {
		add("- waiting jobs (%d): they do not start until the pipeline has a tap: jobs again", waiting)
	}
	list = append(list, diffBranchOrder(old.Pipeline, p)...)
	if old.Version > 0 && old.RecordMax != p.RecordMax {
		add("~ record-max: %d -> %d bytes", cmp.Or(old.RecordMax, stream.RecordBytesMax), cmp.Or(p.RecordMax, stream.RecordBytesMax))
	}
	if old.Version > 0 && old.Bundle != p.Bundle {
		add("~ shipped files: %s -> %s", shortHash(old.Bundle), shortHash(p.Bundle))
	}
	if old.Schedule != p.Schedule {
		add("~ schedule: %s -> %s", formatSchedule(old.Schedule), formatSchedule(p.Schedule))
	}
	if old.Failed != nil {
		add("~ it failed, and starts again: %s", old.Failed.Reason)
	}
	return list
}

// formatSchedule formats a schedule on one line, or returns "none".
func formatSchedule(s topology.Schedule) string {
	return cmp.Or(strings.Join(strings.Fields(fmt.Sprintf("%s %s %.200s", s.Cron, s.Zone, s.Document)), " "), "none")
}

// diffSettings describes the settings that differ between two versions of a role.
func diffSettings(prev, r topology.Role) (list []string) {
	value := func(r topology.Role, key string) string {
		if r.Settings == nil {
			return "not stored"
		}
		return cmp.Or(r.Settings[key], "default")
	}
	for _, key := range sortedUnion(slices.Collect(maps.Keys(prev.Settings)), slices.Collect(maps.Keys(r.Settings))) {
		if from, to := value(prev, key), value(r, key); from != to {
			list = append(list, fmt.Sprintf("~ role %s: %s %s -> %s", r.Name, key, from, to))
		}
	}
	return list
}

// diffEdges describes the edges that p adds, changes or removes.
func diffEdges(old *topology.Index, oldGraph topology.Graph, p topology.Pipeline) (list []string) {
	add := func(format string, args ...any) { list = append(list, fmt.Sprintf(format, args...)) }
	next := p.Index()
	for _, e := range p.Graph.Edges {
		oldKey, _ := old.Key(e) // the edge's routing key
		key, _ := next.Key(e)
		switch {
		case old.Has(e) && key != oldKey:
			add("~ edge %s: by %s -> %s", e, cmp.Or(oldKey.String(), "any"), cmp.Or(key.String(), "any"))
		case old.Has(e) && next.LossyOf(e) != old.LossyOf(e): // the drop policy; "" if the edge is not lossy
			add("~ edge %s: lossy %s -> %s", e, cmp.Or(old.LossyOf(e), "no"), cmp.Or(next.LossyOf(e), "no"))
		case old.Has(e):
		case next.LossyOf(e) != "":
			add("+ edge %s, lossy %s", e, next.LossyOf(e))
		case key != topology.Key{}:
			add("+ edge %s by %s", e, key)
		default:
			add("+ edge %s", e)
		}
		if from, to := old.CompressOf(e), next.CompressOf(e); from != to {
			add("~ edge %s: compress %s -> %s", e, cmp.Or(from, topology.CompressAuto), cmp.Or(to, topology.CompressAuto))
		}
	}
	for _, e := range oldGraph.Edges {
		if !next.Has(e) {
			add("- edge %s", e)
		}
	}
	return list
}

// diffBranchOrder describes the roles whose branches are still the same but in a different order. It only considers
// branches that lead to a merge or an ordered role, because there the order affects the output.
func diffBranchOrder(old, p topology.Pipeline) (list []string) {
	// AllSequencePaths describes, for each edge, what it adds to the sequence paths of its records. All that matters here is
	// the field ForkPath, which is nonzero if the edge leads to a merge or an ordered role.
	sequencePaths, before, after := p.AllSequencePaths(), old.Index(), p.Index()
	for _, r := range p.Roles {
		branches := func(x *topology.Index) (to []string) {
			for _, e := range x.Out(r.Name) {
				if sequencePaths[e].ForkPath > 0 && before.Has(e) {
					to = append(to, e.To)
				}
			}
			return to
		}
		if from, to := branches(before), branches(after); !slices.Equal(from, to) {
			list = append(list, fmt.Sprintf("~ role %s: branches %s -> %s", r.Name, strings.Join(from, ", "), strings.Join(to, ", ")))
		}
	}
	return list
}

// formatTakeover formats a role's `takeover` setting, in the syntax of a pipeline file. The setting is a failover
// timeout: if the node that reads a partition is unresponsive for that long, another node resumes the partition.
func formatTakeover(t time.Duration) string {
	switch t {
	case 0:
		return "default"
	case topology.TakeoverNever:
		return "never"
	}
	return t.String()
}
