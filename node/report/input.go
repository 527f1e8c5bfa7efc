package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"weir/consensus"
	"weir/node/api"
	"weir/topology"
)

// InputEnded reports whether a role has received all the input that it will ever get. A whole-input role
// (`mode: whole`) waits for this before it runs. It is true once every upstream source has ended, and all its records
// are acked. A source is a role that originates records: a tap, or another whole-input role.
//
// The receiver, a Survey, holds the result of polling all nodes: the latest report of each (Last), and whether it
// responded to this poll (Answered).
func (v Survey) InputEnded(s *consensus.State, p consensus.Pipeline, role string) bool {
	sources := 0
	for _, name := range p.Upstream(role) {
		r, _ := p.Whole().Role(name) // Whole includes removed roles that are still draining
		if !r.Kind.Reads() {         // not a source
			continue
		}
		if !v.sourceEnded(s, p, r) {
			return false
		}
		sources++
	}
	return sources > 0
}

// sourceEnded reports whether source r has ended on all nodes. This requires that all of its partitions are done, that
// no node in the roster is still reading, and that every node which serves r has responded.
func (v Survey) sourceEnded(s *consensus.State, p consensus.Pipeline, r topology.Role) bool {
	// If the taps read on a schedule and a run is in progress, the partitions are still marked as done from the previous run
	// until r has restarted for this one.
	if p.Schedule.Reads() && p.Runs.Running() && !v.hasJoinedRun(s, p, r) {
		return false
	}
	claims := 0
	for _, c := range p.Claims {
		if c.Role == r.Name {
			claims++
			// A partition is abandoned if its node has finished without it, after a restart with a different path.
			if !c.Done && !v.isAbandoned(p, c) {
				return false
			}
		}
	}
	// A whole-input role has one partition per shard, or else per node. Each of them must have been claimed.
	if claims < cmp.Or(len(p.ShardsOf(r.Name)), r.Nodes) {
		return false
	}
	// Require positive evidence, because a source that has not started yet has no unfinished partitions either.
	// p.Retired.Claims are the claims of partitions whose input no longer exists.
	sawEnd := claims > 0 || slices.ContainsFunc(p.Retired.Claims, func(c consensus.Claim) bool { return c.Role == r.Name && c.Done })
	// Check the latest report of each node. A Past report only has the counters of earlier incarnations.
	for id, node := range v.Last {
		i := slices.IndexFunc(node.Roles, func(o Role) bool { return !o.Past && o.Pipeline == p.Name && o.Role == r.Name })
		switch _, inRoster := s.Node(id); {
		case i < 0:
		case node.Roles[i].Done:
			sawEnd = true
		case inRoster:
			return false
		}
	}
	for _, n := range s.Roster { // an unresponsive node may have more input
		if p.Whole().ServedBy(n, r.Name) && !v.Answered[n.ID] {
			return false
		}
	}
	return sawEnd
}

// describeCollecting describes, for each unfinished whole-input role, how much input it has collected and when its
// program will run. It returns "" if there is no such role.
func (v Survey) describeCollecting(p consensus.Pipeline) string {
	bytes, startsWhen := make(map[string]int64), make(map[string]string) // by role
	for _, r := range v.roleReports(p.Name) {
		// Gathers says in words when the program will run, and Gathered is the size of its input so far.
		if r.Gathers != "" && !r.Past && !r.Done {
			bytes[r.Role] += r.Gathered
			startsWhen[r.Role] = max(startsWhen[r.Role], r.Gathers)
		}
	}
	var msgs []string
	for _, role := range p.Roles {
		if runs := startsWhen[role.Name]; runs != "" {
			msgs = append(msgs, fmt.Sprintf("role %s has %s of input, and %s", role.Name, api.Size(bytes[role.Name]), runs))
		}
	}
	return strings.Join(msgs, "; ")
}

// describeBuffering describes the sinks that hold unacked records in an open object, such as an S3 upload in progress.
// It returns "" if there are none.
func (v Survey) describeBuffering(p consensus.Pipeline) string {
	buffered := make(map[string]uint64) // by role
	for _, r := range v.roleReports(p.Name) {
		if !r.Past {
			buffered[r.Role] += r.Buffered
		}
	}
	var msgs []string
	for _, role := range p.Roles {
		if records := buffered[role.Name]; records > 0 {
			msgs = append(msgs, fmt.Sprintf("role %s has %s in an open object, and acks when that is closed", role.Name, api.Plural(records, "record")))
		}
	}
	return strings.Join(msgs, "; ")
}
