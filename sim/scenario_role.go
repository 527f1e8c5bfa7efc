package sim

import (
	"fmt"
	"strings"

	"weir/sim/internal/load"
	"weir/topology"
)

// This file parses and validates the scenario statement "role", which configures a simulated role. The comment on the
// type Scenario documents the options. All functions are pure.

// roleOptions lists the options of a "role" statement. Each is followed by one value.
var roleOptions = []string{
	"nodes", "capacity", "takes", "fails", "tagged", "deadline", "poisons", "hangs", "kills", "pairs", "drops",
	"partitions", "shared", "live", "takeover", "mode", "every", "merges", "keeps", "expands", "runs", "varies",
	"procs", "batch",
}

// parseRole parses the arguments of "role NAME [OPTION VALUE]...".
func (p *scenarioParser) parseRole(words []string, overrides Shape) (err error) {
	if len(words)%2 == 0 {
		return fmt.Errorf("expected: role NAME WORD VALUE..., with these words: %s", strings.Join(roleOptions, ", "))
	}
	// If a user's pipeline file replaces the scenario's graph, start from its role of that name. Otherwise r is a new role.
	r := findRole(overrides.Roles, words[0])
	for i := 1; i < len(words) && err == nil; i += 2 {
		err = setRoleOption(&r, words[i], words[i+1])
	}
	if _, ok := p.declaredRoles[r.Name]; ok && err == nil {
		err = fmt.Errorf("role %s is described twice", r.Name)
	}
	p.declaredRoles[r.Name] = r
	return err
}

// setRoleOption parses the value of one option, and stores it in r.
func setRoleOption(r *load.Role, option, value string) (err error) {
	switch option {
	case "nodes":
		r.Nodes, err = parseInt(value, 1, maxNodes)
	case "capacity": // how many records a node handles concurrently
		r.Capacity, err = parseInt(value, 1, 4096)
	case "takes": // the service time
		r.Takes, err = parseDuration(value)
	case "fails": // the percentage of records that fail a few times, and then succeed
		r.Fails, err = parsePercent(value)
	case "tagged": // the role needs a tag, which this many of its nodes have
		r.Tagged, err = parseInt(value, 1, maxNodes)
	case "deadline":
		r.Deadline, err = parseDuration(value)
	case "poisons": // records that fail on every attempt
		r.Poisons, err = parsePercent(value)
	case "runs": // failures come in runs of this many consecutive records
		r.Runs, err = parseInt(value, 1, maxBurst)
	case "varies": // one record in n takes n times as long
		r.Varies, err = parseInt(value, 2, maxSlowdown)
	case "procs":
		r.Procs, err = parseInt(value, 1, 4096)
	case "batch":
		r.Batch, err = parseInt(value, 1, 4096)
	case "hangs": // records whose handler blocks until it is canceled
		r.Hangs, err = parsePercent(value)
	case "kills": // records that crash their node
		r.Kills, err = parsePercent(value)
	case "pairs": // records that yield two outputs
		r.Pairs, err = parsePercent(value)
	case "drops": // records that yield no output
		r.Drops, err = parsePercent(value)
	case "expands": // the minimum size of an output
		if r.Expands, err = parseBytes(value); err == nil && r.Expands > maxRecordSize {
			err = fmt.Errorf("expands %s: at most %dKiB", value, maxRecordSize>>10)
		}
	case "merges": // the role is a merge: "all" needs the output of every branch, and "any" tolerates missing ones
		if r.Assembly, r.Any = topology.AssemblyParts, value == "any"; value != "all" && value != "any" {
			err = unknownWordError("value of merges", value, "all", "any")
		}
	case "keeps": // "keeps order": receives records in the order in which their tap read them
		if r.Assembly = topology.AssemblyOrder; value != string(r.Assembly) {
			err = unknownWordError("value of keeps", value, string(r.Assembly))
		}
	// Three keywords give the number of a tap's partitions. With "partitions", each node has that many of its own. With
	// "shared", all nodes divide them among themselves. "live" is like "partitions", but the input cannot be read again.
	case "partitions", "shared", "live":
		r.Partitions, err = parseInt(value, 1, 64)
		r.Shared, r.Live = option == "shared", option == "live"
	case "takeover": // how long a shared partition waits for its failed node
		r.Takeover, err = parseDuration(value)
	case "every": // the period after which a whole-input role emits a result
		r.Every, err = parseDuration(value)
	case "mode":
		if r.Kind = topology.KindWhole; value != string(r.Kind) {
			err = unknownWordError("mode", value, string(r.Kind))
		}
	default:
		err = unknownWordError("word", option, roleOptions...)
	}
	return err
}

// checkRole checks that the options of a role are consistent with each other, with its kind, and with the scenario.
func checkRole(r *load.Role, s *Scenario) error {
	fail := func(format string, args ...any) error {
		return fmt.Errorf("role "+r.Name+": "+format, args...)
	}
	deadFraction := r.Poisons + r.Hangs + r.Kills // the fraction of records that become dead letters
	switch {
	case r.Tagged > r.Nodes:
		return fail("tagged %d, but the role has %d nodes", r.Tagged, r.Nodes)
	case r.Assembly == topology.AssemblyParts && !r.Any && !s.Disks:
		return fail("merges all makes dead letters, which need disks: add a line \"disks\"")
	case r.Drops*float64(len(s.Roles)) > 1:
		return fail("no record is dropped by two roles, so each of %d can drop at most %d%%", len(s.Roles), 100/len(s.Roles))
	case deadFraction > 0 && !s.Disks:
		return fail("dead letters need disks: add a line \"disks\"")
	case r.Fails+deadFraction >= 1:
		return fail("100%% of its records or more fail")
	case r.Kind == topology.KindTap && (r.Fails+deadFraction > 0 || r.Deadline > 0 || r.Pairs+r.Drops > 0):
		return fail("a tap handles no records: it cannot fail, have a deadline, drop records or make pairs")
	case r.Kind == topology.KindWhole && (r.Fails+deadFraction > 0 || r.Deadline > 0 || r.Pairs+r.Drops > 0):
		return fail("a whole role handles no single records: it cannot fail, have a deadline, drop records or make pairs")
	case r.Kind == topology.KindWhole && r.Nodes > 1 && s.Keys == 0: // Keys is the number of distinct record keys
		return fail("%d nodes with mode whole need keys: add a line such as \"keys 30\"", r.Nodes)
	case r.Kind != topology.KindWhole && r.Every > 0:
		return fail("every %v requires mode whole", r.Every)
	case r.Kind != topology.KindTap && (r.Partitions > 0 || r.Takeover > 0):
		return fail("only a tap has partitions")
	case r.Takeover > 0 && !r.Shared:
		return fail("takeover needs shared partitions, such as shared 3")
	case r.Kind == topology.KindSink && (r.Fails > 0 || r.Hangs > 0 || r.Kills > 0 || r.Deadline > 0 || r.Pairs+r.Drops > 0):
		return fail("a sink cannot fail, hang, kill, drop records, make pairs or have a deadline: only poisons is allowed")
	case r.Expands > 0 && r.Kind != topology.KindGo: // KindGo is an ordinary role, whose handler processes single records
		return fail("only a role that handles single records expands them")
	case r.Varies > 0 && r.Kind != topology.KindGo:
		return fail("only a role that handles single records varies their cost")
	case r.Batch > 0 && r.Procs == 0:
		return fail("batch needs procs, such as procs 2")
	case r.Procs > 0 && (r.Kind != topology.KindGo || r.Assembly != "" || r.Deadline > 0):
		return fail("only a role that handles single records has procs, and not with merges, keeps or deadline")
	case r.Procs*max(r.Batch, 1) > r.Capacity:
		return fail("procs needs a capacity of at least %d", r.Procs*max(r.Batch, 1))
	case r.Hangs > 0 && r.Deadline == 0:
		return fail("hangs needs a deadline, such as deadline 2s")
	}
	return nil
}
