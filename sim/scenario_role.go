package sim

import (
	"fmt"
	"strings"

	"weir/sim/load"
	"weir/topology"
)

// This file is pure.

// roleWords are the words of a role statement. Each has a value.
var roleWords = []string{
	"nodes", "capacity", "takes", "fails", "tagged", "deadline", "poisons", "hangs", "kills", "pairs", "drops",
	"partitions", "shared", "live", "takeover", "mode", "every", "merges", "keeps", "expands", "runs", "varies",
}

// role reads "NAME [WORD VALUE]...".
func (p *parser) role(words []string, shape Shape) (err error) {
	if len(words)%2 == 0 {
		return fmt.Errorf("want: role NAME WORD VALUE..., with these words: %s", strings.Join(roleWords, ", "))
	}
	r := roleIn(shape.Roles, words[0])
	for i := 1; i < len(words) && err == nil; i += 2 {
		err = setWord(&r, words[i], words[i+1])
	}
	if _, ok := p.given[r.Name]; ok && err == nil {
		err = fmt.Errorf("role %s is described twice", r.Name)
	}
	p.given[r.Name] = r
	return err
}

// setWord reads the value of one word.
func setWord(r *load.Role, word, value string) (err error) {
	switch word {
	case "nodes":
		r.Nodes, err = number(value, 1, nodesMax)
	case "capacity":
		r.Capacity, err = number(value, 1, 4096)
	case "takes":
		r.Takes, err = duration(value)
	case "fails":
		r.Fails, err = share(value)
	case "tagged":
		r.Tagged, err = number(value, 1, nodesMax)
	case "deadline":
		r.Deadline, err = duration(value)
	case "poisons":
		r.Poisons, err = share(value)
	case "runs":
		r.Runs, err = number(value, 1, burstMost)
	case "varies":
		r.Varies, err = number(value, 2, factorMost)
	case "hangs":
		r.Hangs, err = share(value)
	case "kills":
		r.Kills, err = share(value)
	case "pairs":
		r.Pairs, err = share(value)
	case "drops":
		r.Drops, err = share(value)
	case "expands":
		if r.Expands, err = bytesOf(value); err == nil && r.Expands > sizeMax {
			err = fmt.Errorf("expands %s: at most %dKiB", value, sizeMax>>10)
		}
	case "merges":
		if r.Gather, r.Any = topology.GatherParts, value == "any"; value != "all" && value != "any" {
			err = unknown("value of merges", value, "all", "any")
		}
	case "keeps":
		if r.Gather = topology.GatherOrder; value != string(r.Gather) {
			err = unknown("value of keeps", value, string(r.Gather))
		}
	case "partitions", "shared", "live":
		r.Partitions, err = number(value, 1, 64)
		r.Shared, r.Live = word == "shared", word == "live"
	case "takeover":
		r.Takeover, err = duration(value)
	case "every":
		r.Every, err = duration(value)
	case "mode":
		if r.Kind = topology.KindWhole; value != string(r.Kind) {
			err = unknown("mode", value, string(r.Kind))
		}
	default:
		err = unknown("word", word, roleWords...)
	}
	return err
}

// checkRole checks that the words of a role fit together.
func checkRole(r *load.Role, s *Scenario) error {
	fail := func(format string, args ...any) error {
		return fmt.Errorf("role "+r.Name+": "+format, args...)
	}
	hopeless := r.Poisons + r.Hangs + r.Kills // the share of records that end as dead letters
	switch {
	case r.Tagged > r.Nodes:
		return fail("tagged %d, but the role has %d nodes", r.Tagged, r.Nodes)
	case r.Gather == topology.GatherParts && !r.Any && !s.Disks:
		return fail("merges all makes dead letters, which need disks: add a line \"disks\"")
	case r.Drops*float64(len(s.Roles)) > 1:
		return fail("no record is dropped by two roles, so each of %d can drop at most %d%%", len(s.Roles), 100/len(s.Roles))
	case hopeless > 0 && !s.Disks:
		return fail("dead letters need disks: add a line \"disks\"")
	case r.Fails+hopeless >= 1:
		return fail("100%% of its records or more fail")
	case r.Kind == topology.KindTap && (r.Fails+hopeless > 0 || r.Deadline > 0 || r.Pairs+r.Drops > 0):
		return fail("a tap handles no records: it cannot fail, have a deadline, drop records or make pairs")
	case r.Kind == topology.KindWhole && (r.Fails+hopeless > 0 || r.Deadline > 0 || r.Pairs+r.Drops > 0):
		return fail("a whole role handles no single records: it cannot fail, have a deadline, drop records or make pairs")
	case r.Kind == topology.KindWhole && r.Nodes > 1 && s.Keys == 0:
		return fail("%d nodes with mode whole need keys: add a line such as \"keys 30\"", r.Nodes)
	case r.Kind != topology.KindWhole && r.Every > 0:
		return fail("every %v goes with mode whole", r.Every)
	case r.Kind != topology.KindTap && (r.Partitions > 0 || r.Takeover > 0):
		return fail("only a tap has partitions")
	case r.Takeover > 0 && !r.Shared:
		return fail("takeover needs shared partitions, such as shared 3")
	case r.Kind == topology.KindSink && (r.Fails > 0 || r.Hangs > 0 || r.Kills > 0 || r.Deadline > 0 || r.Pairs+r.Drops > 0):
		return fail("a sink cannot fail, hang, kill, drop records, make pairs or have a deadline: only poisons is allowed")
	case r.Expands > 0 && r.Kind != topology.KindGo:
		return fail("only a role that handles single records expands them")
	case r.Varies > 0 && r.Kind != topology.KindGo:
		return fail("only a role that handles single records varies their cost")
	case r.Hangs > 0 && r.Deadline == 0:
		return fail("hangs needs a deadline, such as deadline 2s")
	}
	return nil
}
