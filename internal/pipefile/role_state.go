package pipefile

// This file defines how a File represents roles with state. In the cluster's Raft log they all have the setting
// `mode: whole`, which is topology.KindWhole. There are three sorts of them:
//
//   - A program that runs over its entire input.
//   - A total. weir splits each aggregate into two roles: the first computes partial sums, and the second, the total,
//     adds them up.
//   - A stateful step, such as dedupe, which emits while input still arrives. It is recognized by having a Step, and by
//     Role.Order, which makes it receive its input in order.

import (
	"maps"
	"strings"

	"weir/topology"
)

const (
	// TotalSuffix is appended to the name of an aggregate to form the name of its total.
	TotalSuffix = "-total"
	// MaxCopies is the largest number of copies of a role's state: the owner's and one backup.
	MaxCopies = 2
)

// Stateful reports whether the role is a step that has state and emits while input still arrives, such as dedupe.
func (r Role) Stateful() bool { return r.Step != nil && r.Mode == topology.KindWhole && r.Order }

// IsTotal reports whether plan.Resolve generated the role to add up the partial sums of an aggregate. Such a role needs
// no nodes of its own.
func (r Role) IsTotal() bool {
	return r.Mode == topology.KindWhole && !r.Stateful() && r.stepTraits().Sums // only the aggregate step has the trait Sums
}

// Sharded reports whether a total or a program with `mode: whole` stores its input in shards, which other nodes can take
// over. Otherwise the role uses spool files on a single node.
func (r Role) Sharded() bool {
	sharded, _ := WantsShards(r)
	return r.Mode == topology.KindWhole && sharded
}

// WantsShards reports whether the settings of a role with `mode: whole` call for shards, and gives the reason for either
// result.
func WantsShards(r Role) (sharded bool, reason string) {
	switch {
	case r.Local:
		return false, "all nodes are in one process, where a copy would protect nothing"
	case r.Nodes > 1:
		return true, "its nodes divide the keys"
	case r.Copies > 1:
		return true, "a second node stores a copy"
	case r.Copies == 1:
		return false, "it has copies: 1"
	case r.Step != nil:
		return true, "a further node can then take it over"
	}
	return false, "it has one node and asks for no copy"
}

// IsFramingStep reports whether a role is a step whose framing can be chosen: it can emit its output either as blocks of
// lines or as one record per line.
func IsFramingStep(r Role) bool { return r.Step != nil && !r.Stateful() && !r.stepTraits().Sums }

// makeStateful makes a step run on the node that owns its state, and process its input in order.
func (r *Role) makeStateful() {
	r.Mode = topology.KindWhole
	r.Order = true
}

// MakeStateful turns the step of the named role into a stateful step.
func (f *File) MakeStateful(name string) {
	// Update both forms of the role: with variables substituted, and as written in the file.
	for _, roles := range []map[string]Role{f.Roles, f.asWritten} {
		if r, ok := roles[name]; ok {
			r.makeStateful()
			roles[name] = r
		}
	}
}

// TotalOf returns the name of an aggregate's total, or "" if the role is not an aggregate.
func (f *File) TotalOf(role string) string {
	if total := role + TotalSuffix; f.Roles[total].IsTotal() {
		return total
	}
	return ""
}

// AddTotal splits an aggregate into two roles. The caller must update the graph.
func (f *File) AddTotal(name string) {
	total := name + TotalSuffix
	f.Roles[name], f.Roles[total] = f.Roles[name].splitAggregate()
	if r := f.asWritten[name]; r.stepTraits().Sums {
		f.asWritten[name], f.asWritten[total] = r.splitAggregate()
		f.positions[total] = f.positions[name]
		f.unsetVarErrors[total] = f.unsetVarErrors[name]
	}
}

// splitAggregate divides the settings of an aggregate between its two roles. partial, which computes the partial sums,
// gets those that concern the input. total gets those that concern the result rows: their period (Every) and its time
// zone, their framing (Records), and how they are distributed among the downstream roles (Send).
func (r Role) splitAggregate() (partial, total Role) {
	total = Role{
		Step: r.Step, Mode: topology.KindWhole, Nodes: r.Nodes, Needs: r.Needs, Every: r.Every, Zone: r.Zone, Records: r.Records, Send: r.Send,
		Copies: r.Copies,
	}
	// An aggregate without a grouping key has a single group, which one node owns. Any further node would emit a second,
	// empty result for that group.
	if r.stepTraits().OneGroup {
		total.Nodes = 1
	}
	r.Every, r.Zone, r.Records, r.Send = 0, "", "", ""
	return r, total
}

// splitSettings is like splitAggregate, but for settings in text form, as the Raft log stores them in
// topology.Role.Settings. stepKey is the YAML key that names the step.
func splitSettings(stepKey string, settings map[string]string) (partial, total map[string]string) {
	partial, total = maps.Clone(settings), map[string]string{stepKey: settings[stepKey]}
	for _, key := range []string{"every", "zone", "copies"} {
		if value, ok := partial[key]; ok {
			total[key] = value
			delete(partial, key)
		}
	}
	return partial, total
}

// DeclaredName returns the name under which the file declares a role. For a total, that is the name of its aggregate.
func (f *File) DeclaredName(role string) string {
	if f.Roles[role].IsTotal() {
		return strings.TrimSuffix(role, TotalSuffix)
	}
	return role
}
